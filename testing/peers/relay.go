package main

import (
	"bytes"
	"net"
	"sync"
	"syscall"
	"time"
)

const (
	// relayAddress has its own IP address, so that a relay cannot take a port that freeAddresses has promised to a node.
	relayAddress = "127.0.0.2:0"
	// A sender waits once maxChunks reads of up to chunkBytes are in flight.
	chunkBytes = 64 << 10
	maxChunks  = 4096
)

// advertise returns the address at which the other nodes reach a listener: a relay's, if the group has a round trip.
//
// A relay accepts connections even after its node has exited, so it can imitate a frozen node, but not a killed one.
func (g *group) advertise(target string) (string, error) {
	if g.roundTrip == 0 {
		return target, nil
	}
	listener, err := net.Listen("tcp", relayAddress)
	if err != nil {
		return "", err
	}
	g.relays = append(g.relays, listener)
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			go relay(near, target, g.roundTrip)
		}
	}()
	return listener.Addr().String(), nil
}

func relay(near net.Conn, target string, roundTrip time.Duration) {
	defer near.Close()
	// The handshake of TCP.
	sleepUntil(time.Now().Add(roundTrip))
	far, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer far.Close()
	var directions sync.WaitGroup
	directions.Go(func() { carry(near, far, roundTrip/2) })
	directions.Go(func() { carry(far, near, roundTrip/2) })
	directions.Wait()
}

// carry delays each byte, and the end of the stream, by the same time. The delays overlap, as on a long link.
func carry(from, to net.Conn, delay time.Duration) {
	type chunk struct {
		due  time.Time
		data []byte
	}
	chunks := make(chan chunk, maxChunks)
	go func() {
		defer close(chunks)
		buffer := make([]byte, chunkBytes)
		for {
			count, err := from.Read(buffer)
			chunks <- chunk{time.Now().Add(delay), bytes.Clone(buffer[:count])}
			if err != nil {
				return
			}
		}
	}()
	for c := range chunks {
		sleepUntil(c.due)
		if _, err := to.Write(c.data); err != nil {
			from.Close()
		}
	}
	_ = to.(*net.TCPConn).CloseWrite() // Fails only if the connection has ended.
}

// sleepUntil blocks a thread, because Go's own timers round a short wait up to a millisecond.
func sleepUntil(due time.Time) {
	for left := time.Until(due); left > 0; left = time.Until(due) {
		duration := syscall.NsecToTimespec(left.Nanoseconds())
		_ = syscall.Nanosleep(&duration, nil) // The loop continues after a signal.
	}
}

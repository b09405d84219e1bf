package main

import (
	"io"
	"net"
	"testing"
	"time"
)

func TestARelayDelaysTheHandshakeAndBothDirections(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	defer echo.Close()
	go func() {
		if connection, err := echo.Accept(); err == nil {
			defer connection.Close()
			_, _ = io.Copy(connection, connection) // The client checks what arrives.
		}
	}()
	g := &group{roundTrip: 20 * time.Millisecond}
	address, err := g.advertise(echo.Addr().String())
	check(err)
	defer g.relays[0].Close()

	start := time.Now()
	connection, err := net.Dial("tcp", address)
	check(err)
	defer connection.Close()
	_, err = io.WriteString(connection, "hello")
	check(err)
	check(connection.(*net.TCPConn).CloseWrite())
	reply, err := io.ReadAll(connection)
	check(err)
	if elapsed := time.Since(start); string(reply) != "hello" || elapsed < 2*g.roundTrip {
		t.Errorf("got %q after %v", reply, elapsed)
	}
}

func TestEachSystemIsMeasuredAtEachRoundTrip(t *testing.T) {
	systems := []*system{{name: "eigenshift"}, {name: "etcd"}}
	got, err := atRoundTrips(systems, "1ms,150ms")
	if err != nil || len(got) != 4 || got[3].name != "etcd_150ms" || got[3].roundTrip != 150*time.Millisecond {
		t.Errorf("got %v, %v", got, err)
	}
	for _, invalid := range []string{"150", "0ms", "-1ms", "1.5ms", "1ms,"} {
		if _, err := atRoundTrips(systems, invalid); err == nil {
			t.Errorf("%q is accepted", invalid)
		}
	}
}

// A plugin that misbehaves as its request says, for host/cli/tests/it/go.rs.
package main

import (
	"bytes"
	"fmt"
	"net"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"eigenshift/avs"
	"eigenshift/chain"
)

// text is a request or a response without ABI encoding.
type text string

func (t text) MarshalBinary() ([]byte, error) { return []byte(t), nil }

func (t *text) UnmarshalBinary(data []byte) error {
	*t = text(data)
	return nil
}

type plugin struct{ avs.Defaults[text, text] }

func (plugin) Describe() avs.Descriptor { return avs.Descriptor{Name: "faults", Version: "0.1.0"} }

func (plugin) Respond(task avs.Task[text]) ([]text, error) {
	fault, argument, _ := strings.Cut(string(task.Request), " ")
	switch fault {
	case "panic":
		panic("the price is negative")
	case "panic-in-goroutine":
		go panic("the worker has no price")
		select {}
	case "spinning-goroutine":
		go spin()
		select {}
	case "blocked-goroutine":
		go func() { select {} }()
		runtime.Gosched()
	case "deadlock":
		var mutex sync.Mutex
		mutex.Lock()
		lock(&mutex)
	case "sleep":
		time.Sleep(time.Hour)
	case "dial":
		connection, err := net.Dial("tcp", argument)
		if err != nil {
			return nil, err
		}
		defer connection.Close()
	case "collect":
		if err := collectDuringHostCalls(); err != nil {
			return nil, err
		}
	default:
		return nil, avs.InvalidTask("unknown fault %q", fault)
	}
	return []text{"done"}, nil
}

func spin() {
	for i := 0; ; i++ {
	}
}

func lock(mutex *sync.Mutex) { mutex.Lock() }

// collectDuringHostCalls makes the garbage collector start and finish while the host allocates a reply in the plugin's
// memory. A plugin must not call the host then, but the collector reads the clock.
func collectDuringHostCalls() error {
	const reads = 60         // A call may read the chain 64 times.
	const minCollections = 2 // Go starts at most one for each MiB of allocation.
	// With the smallest heap goal, the replies alone trigger collections.
	debug.SetGCPercent(1)
	var replies [][]byte
	for range reads {
		reply, err := chain.Call(avs.Address{19: 1}, []byte{1})
		if err != nil {
			return err
		}
		replies = append(replies, reply)
	}
	// A reply that was freed too early has been overwritten by now, or shares its memory with a later one.
	for i, reply := range replies {
		if len(reply) == 0 || bytes.Count(reply, []byte{'x'}) != len(reply) {
			return fmt.Errorf("reply %d is corrupt", i)
		}
		clear(reply)
	}
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	if stats.NumGC < minCollections {
		return fmt.Errorf("only %d collections ran", stats.NumGC)
	}
	return nil
}

func (plugin) Digest(task avs.Task[text], response text) avs.Hash {
	return avs.TaskDigest(task, response)
}

func init() { avs.Register(plugin{}) }

func main() {}

// Package fake connects the SDK's imports to package avstest in native programs.
package fake

import (
	"errors"
	"net/http"
	"time"

	"eigenshift/avs"
)

// Chain has the reads of one chain. A nil block number stands for the block of the call, or for the anchor.
type Chain interface {
	Call(to avs.Address, data []byte, block *uint64) ([]byte, error)
	Logs(address avs.Address, topics0 []avs.Hash, start, end uint64) []avs.Log
	Header(block *uint64) (avs.BlockID, time.Time, error)
}

// Host has the imports of a plugin.
type Host interface {
	Chain
	SourceChain(id uint64) (Chain, bool)
	Config(key string) (string, bool)
	Secret(name string) (string, bool)
	// State calls use with exclusive access to the store.
	State(use func(map[string][]byte))
	RoundTrip(*http.Request) (*http.Response, error)
}

// Installed is the host of the running test.
var Installed Host

// Current returns Installed, or an error that says how to get one.
func Current() (Host, error) {
	if Installed == nil {
		return nil, errors.New("a native program has no host: call avstest.NewHost in the test")
	}
	return Installed, nil
}

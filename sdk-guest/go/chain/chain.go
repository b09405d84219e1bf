// Package chain reads the AVS's chain. List chain in the imports of avs.toml.
//
// Reads return the state at the block of the callback or before it, never at the latest block: operators would see
// different latest blocks.
package chain

import (
	"fmt"
	"time"

	"eigenshift/avs"
)

// A callback that returns or wraps one of these errors is retried after a second.
var (
	// ErrUnavailable means that the operator's RPC endpoint did not reply.
	ErrUnavailable error = transientError("the chain is unavailable")
	// ErrUnknownBlock means that the block is above the block of the callback, or that the RPC endpoint lacks it.
	ErrUnknownBlock error = transientError("the block is unknown or above the block of the call")
)

type transientError string

func (e transientError) Error() string { return string(e) }

func (transientError) RetryDelay() time.Duration { return time.Second }

// RevertError means that the contract reverted.
type RevertError struct{ Data []byte }

func (e *RevertError) Error() string { return fmt.Sprintf("the contract reverted with 0x%x", e.Data) }

// Header is a block's header.
type Header struct {
	Block avs.BlockID
	Time  time.Time
}

// Call calls a contract at the block of the callback. Package abi encodes the calldata and decodes the result.
func Call(to avs.Address, data []byte) ([]byte, error) { return call(to, data, nil) }

// CallAt is like [Call], at an earlier block.
func CallAt(block uint64, to avs.Address, data []byte) ([]byte, error) { return call(to, data, &block) }

// Logs returns the events of address in the blocks from start to end, inclusive: at most 1,000 blocks. The first topic
// of each is one of topics0; an empty list allows every topic.
func Logs(address avs.Address, topics0 []avs.Hash, start, end uint64) ([]avs.Log, error) {
	return logs(address, topics0, start, end)
}

// CurrentHeader returns the header of the block of the callback.
func CurrentHeader() (Header, error) { return header(nil) }

// HeaderAt returns the header of an earlier block.
func HeaderAt(block uint64) (Header, error) { return header(&block) }

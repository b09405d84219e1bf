// Package chain reads the AVS's chain. List chain in the imports of avs.toml.
//
// Reads return the state at the block of the callback or before it, never at the latest block: operators would see
// different latest blocks.
package chain

import (
	"time"

	"eigenshift/avs"
	"eigenshift/internal/chainerr"
)

// A callback that returns or wraps one of these errors is retried after a second.
var (
	// ErrUnavailable means that the operator's RPC endpoint did not reply.
	ErrUnavailable = chainerr.ErrUnavailable
	// ErrUnknownBlock means that the block is above the block of the callback, or that the RPC endpoint lacks it.
	ErrUnknownBlock = chainerr.ErrUnknownBlock
)

// RevertError means that the contract reverted. Its field Data has the revert data.
type RevertError = chainerr.RevertError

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

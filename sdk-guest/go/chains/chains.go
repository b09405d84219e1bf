// Package chains reads source chains. List chains in the imports of avs.toml, and each chain under [[chain]]. Nodes of
// release 0.2 refuse a plugin that uses this package.
//
// A source chain is read at its anchor or before it. The anchor is its last block whose timestamp is at most that of the
// callback's block, minus the chain's lag. Every operator finds the same anchor.
//
// The errors are those of package chain: [chain.ErrUnavailable] until the operator's endpoint has a block after the
// anchor, [chain.ErrUnknownBlock] for a block above the anchor, and [chain.RevertError].
package chains

import (
	"eigenshift/avs"
	"eigenshift/chain"
)

// Call calls a contract at the anchor. Package abi encodes the calldata and decodes the result.
func Call(chainID uint64, to avs.Address, data []byte) ([]byte, error) {
	return call(chainID, to, data, nil)
}

// CallAt is like [Call], at an earlier block.
func CallAt(chainID, block uint64, to avs.Address, data []byte) ([]byte, error) {
	return call(chainID, to, data, &block)
}

// Logs returns the events of address in the blocks from start to end, inclusive: at most 1,000 blocks. The first topic
// of each is one of topics0; an empty list allows every topic.
func Logs(chainID uint64, address avs.Address, topics0 []avs.Hash, start, end uint64) ([]avs.Log, error) {
	return logs(chainID, address, topics0, start, end)
}

// Anchor returns the header of the anchor.
func Anchor(chainID uint64) (chain.Header, error) { return header(chainID, nil) }

// HeaderAt returns the header of an earlier block.
func HeaderAt(chainID, block uint64) (chain.Header, error) { return header(chainID, &block) }

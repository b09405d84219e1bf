package avstest

import (
	"bytes"
	"slices"
	"time"

	"eigenshift/avs"
	"eigenshift/chain"
)

// Chain answers the reads of the AVS's chain, or of a source chain.
type Chain struct {
	Logs    []avs.Log
	Headers []chain.Header // The last is the block of the callback, or the anchor of a source chain.

	calls map[call]reply
}

type call struct {
	to   avs.Address
	data string
}

type reply struct {
	result []byte
	err    error
}

func newChain() *Chain { return &Chain{calls: map[call]reply{}} }

// OnCall sets the result of a contract call, at every block. Other calls revert.
func (c *Chain) OnCall(to avs.Address, calldata, result []byte) {
	c.calls[call{to, string(calldata)}] = reply{result: result}
}

// FailCall makes a contract call fail, for example with [chain.ErrUnavailable].
func (c *Chain) FailCall(to avs.Address, calldata []byte, err error) {
	c.calls[call{to, string(calldata)}] = reply{err: err}
}

// reader keeps the methods of fake.Chain out of the public type.
type reader struct{ chain *Chain }

func (r reader) Call(to avs.Address, data []byte, _ *uint64) ([]byte, error) {
	reply, ok := r.chain.calls[call{to, string(data)}]
	if !ok {
		return nil, &chain.RevertError{}
	}
	return bytes.Clone(reply.result), reply.err
}

func (r reader) Logs(address avs.Address, topics0 []avs.Hash, start, end uint64) []avs.Log {
	var found []avs.Log
	for _, log := range r.chain.Logs {
		hasTopic := len(topics0) == 0 || len(log.Topics) > 0 && slices.Contains(topics0, log.Topics[0])
		if log.Address == address && hasTopic && start <= log.Block.Number && log.Block.Number <= end {
			found = append(found, log)
		}
	}
	return found
}

func (r reader) Header(block *uint64) (avs.BlockID, time.Time, error) {
	for _, header := range slices.Backward(r.chain.Headers) {
		if block == nil || header.Block.Number == *block {
			return header.Block, header.Time, nil
		}
	}
	return avs.BlockID{}, time.Time{}, chain.ErrUnknownBlock
}

package onchain

import (
	"bytes"
	"fmt"

	"eigenshift/abi"
	"eigenshift/avs"
)

// Origin says who asked a question, and when.
type Origin struct {
	Contract     avs.Address // It has emitted the question, and gets the answer.
	Index        uint32      // Within the contract.
	CreatedBlock uint32
	Deadline     uint64      // The end of the contract's response window.
	Consumer     avs.Address // It gets a callback, unless it is zero.
	CallbackGas  uint32
}

// Question is the request of a task. Origin is static, so it is encoded as if its fields were those of Question.
type Question[Req any] struct {
	Origin  Origin
	Request Req
}

// MarshalBinary returns abi.encode of the question.
func (q Question[Req]) MarshalBinary() ([]byte, error) { return abi.Encode(q) }

// UnmarshalBinary accepts only what MarshalBinary returns. The host copies the contract's bytes without knowing their
// types, and operators sign those bytes, so the plugin must not answer a lossy reading of them.
func (q *Question[Req]) UnmarshalBinary(data []byte) error {
	const fix = "the contract must pass abi.encode of the request in its event Schema, and strings must be valid UTF-8"
	if err := abi.Decode(data, q); err != nil {
		return fmt.Errorf("%w; %s", err, fix)
	}
	if again, err := q.MarshalBinary(); err != nil || !bytes.Equal(again, data) {
		return fmt.Errorf("its encoding is not canonical; %s", fix)
	}
	return nil
}

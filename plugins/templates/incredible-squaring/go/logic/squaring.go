// Package logic squares a number. This is the smallest complete plugin, and a starting point for your own.
//
// Each task has one response with the exact square. When the square is too large, the plugin refuses the task. An
// administrator sends the requests, and no contract is involved.
package logic

import (
	"math/big"

	"eigenshift/avs"
)

// Request is the request of a task. The SDK encodes it as abi.encode does; a *big.Int is a uint256.
type Request struct {
	NumberToBeSquared *big.Int
}

// Response is the response of an operator. It contains the task's index, so that it cannot be replayed for another task.
type Response struct {
	TaskIndex     uint32
	NumberSquared *big.Int
}

// Plugin implements [avs.Plugin].
type Plugin struct {
	avs.Defaults[Request, Response]
}

// Describe returns the name and the version in avs.toml, and the encoding of requests and responses.
func (Plugin) Describe() avs.Descriptor {
	return avs.Descriptor{
		Name:    "incredible-squaring-go",
		Version: "0.1.0",
		Schema:  "(uint256 numberToBeSquared) -> (uint32 taskIndex, uint256 numberSquared)",
	}
}

// Respond does the AVS's work. All operators must get the same result.
func (Plugin) Respond(task avs.Task[Request]) ([]Response, error) {
	number := task.Request.NumberToBeSquared
	squared := new(big.Int).Mul(number, number)
	if squared.BitLen() > 256 {
		return nil, avs.InvalidTask("the square of %s exceeds uint256", number)
	}
	return []Response{{TaskIndex: task.Index, NumberSquared: squared}}, nil
}

// Digest returns what operators sign: the response together with its task.
func (Plugin) Digest(task avs.Task[Request], response Response) avs.Hash {
	return avs.TaskDigest(task, response)
}

// Check rejects a response to another task. The response may come from a malicious operator.
func (Plugin) Check(task avs.Task[Request], _ avs.Peer, response Response) error {
	if response.TaskIndex != task.Index {
		return avs.Reject("wrong-task", "the response is for task %d", response.TaskIndex)
	}
	return nil
}

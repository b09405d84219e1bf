// Package logic answers the questions of the contract Squares.
//
//   - When a timer fires or an administrator sends a request, the leader sends a transaction that calls ask.
//   - The contract's event Asked creates a task.
//   - Every operator computes its response in work, and signs it.
//   - One operator submits the answer to the contract, with the aggregate signature.
package logic

import (
	"math/big"

	"eigenshift/avs"
)

// Request is a question, as the contract stores it. A *big.Int is a uint256.
type Request struct {
	Index        uint32
	CreatedBlock uint32
	Number       *big.Int
}

// Response is what operators sign.
type Response struct {
	TaskIndex     uint32
	NumberSquared *big.Int
}

// Plugin implements [avs.Plugin] here, and the interfaces to the contract in contract.go.
type Plugin struct {
	avs.Defaults[Request, Response]
}

// work does the AVS's work. Change this function first.
//
// All operators must get the same result. The package chain returns the state at the block that created the task.
func work(request Request) (*big.Int, error) {
	squared := new(big.Int).Mul(request.Number, request.Number)
	if squared.BitLen() > 256 {
		return nil, avs.InvalidTask("the square of %s exceeds uint256", request.Number)
	}
	return squared, nil
}

// Describe returns the name and the version in avs.toml, and the encoding of requests and responses.
func (Plugin) Describe() avs.Descriptor {
	return avs.Descriptor{
		Name:    "onchain-squares",
		Version: "0.1.0",
		Schema:  "(uint32 index, uint32 createdBlock, uint256 number) -> (uint32 taskIndex, uint256 numberSquared)",
	}
}

// Respond returns this operator's response.
func (Plugin) Respond(task avs.Task[Request]) ([]Response, error) {
	squared, err := work(task.Request)
	if err != nil {
		return nil, err
	}
	return []Response{{TaskIndex: task.Index, NumberSquared: squared}}, nil
}

// Check rejects a response to another task. The response may come from a malicious operator.
func (Plugin) Check(task avs.Task[Request], _ avs.Peer, response Response) error {
	if response.TaskIndex != task.Index {
		return avs.Reject("wrong-task", "the response is for task %d", response.TaskIndex)
	}
	return nil
}

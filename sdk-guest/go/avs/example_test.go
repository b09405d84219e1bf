package avs_test

import (
	"fmt"

	"eigenshift/avs"
	"eigenshift/avstest"
)

type Response struct {
	TaskIndex uint32
	Squared   uint64
}

type Squaring struct {
	avs.Defaults[uint32, Response]
}

func (Squaring) Describe() avs.Descriptor {
	return avs.Descriptor{Name: "squaring", Version: "0.1.0", Schema: "uint32 -> (uint32 taskIndex, uint64 squared)"}
}

func (Squaring) Respond(task avs.Task[uint32]) ([]Response, error) {
	number := uint64(task.Request)
	return []Response{{TaskIndex: task.Index, Squared: number * number}}, nil
}

func (Squaring) Digest(task avs.Task[uint32], response Response) avs.Hash {
	return avs.TaskDigest(task, response)
}

func Example() {
	// In an init function of package main:
	avs.Register(Squaring{})

	// In a test:
	signed, err := avstest.Run(Squaring{}, avstest.Task(7, uint32(12)))
	if err != nil {
		panic(err)
	}
	fmt.Println(signed[0].Response, signed[0].Digest)
	// Output: {7 144} 0x8b24c71d624437043cccb4bebf55fb24eaa3406281f3e546f51b9a0c3c5c4f0d
}

func ExampleParseAddress() {
	fmt.Println(avs.ParseAddress("0x00000000219ab540356cBB839Cbe05303d7705Fa"))
	_, err := avs.ParseAddress("0x07")
	fmt.Println(err)
	// Output:
	// 0x00000000219ab540356cbb839cbe05303d7705fa <nil>
	// invalid address "0x07": expected 0x and 40 hexadecimal digits
}

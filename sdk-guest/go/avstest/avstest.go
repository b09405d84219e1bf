// Package avstest tests a plugin's logic with go test, without WebAssembly and without a node.
package avstest

import (
	"encoding/binary"
	"math/big"
	"time"

	"eigenshift/avs"
	"eigenshift/internal/codec"
	"eigenshift/observe"
)

// Task returns a task on a development chain. Its other fields have fixed values, which a test may change.
func Task[Req any](index uint32, request Req) avs.Task[Req] {
	return avs.Task[Req]{
		Index:          index,
		Request:        request,
		Service:        avs.Service{AVS: "test", ChainID: 31337, ServiceManager: avs.Address{19: 1}},
		ReferenceBlock: avs.BlockID{Number: 100, Hash: avs.Hash{31: 100}},
		ReferenceTime:  time.Unix(1_700_000_000, 0).UTC(),
	}
}

// Question returns the question that [Task] would come from.
func Question[Req any](request Req) observe.Question[Req] {
	task := Task(0, request)
	return observe.Question[Req]{
		Request:        request,
		Service:        task.Service,
		ReferenceBlock: task.ReferenceBlock,
		ReferenceTime:  task.ReferenceTime,
	}
}

// Observations gives each value an operator with a stake of 1. The operators' ids count from 1.
func Observations[V any](values ...V) []observe.Observation[V] {
	seen := make([]observe.Observation[V], len(values))
	for i, value := range values {
		seen[i] = observe.Observation[V]{Stakes: []*big.Int{big.NewInt(1)}, Value: value}
		binary.BigEndian.PutUint64(seen[i].OperatorID[24:], uint64(i+1))
	}
	return seen
}

// Signed is a response that an operator would sign.
type Signed[Resp any] = avs.Signable[Resp]

// Run handles a task as a node does. It encodes and decodes the request, calls Respond, and takes each response through
// its encoding, Key, Digest, Extension and Check.
func Run[Req, Resp any](plugin avs.Plugin[Req, Resp], task avs.Task[Req]) ([]Signed[Resp], error) {
	request, err := avs.Encode(task.Request)
	if err != nil {
		return nil, err
	}
	// Each callback decodes its own copy of the request, so it does not see what another has changed.
	var tasks [3]avs.Task[Req]
	for i := range tasks {
		tasks[i] = task
		if tasks[i].Request, err = codec.DecodeRequest[Req](request); err != nil {
			return nil, err
		}
	}
	responses, err := plugin.Respond(tasks[0])
	if err != nil {
		return nil, err
	}
	payloads, err := codec.EncodeResponses(responses)
	if err != nil {
		return nil, err
	}
	signed, err := avs.Prepare(plugin, tasks[1], payloads)
	if err != nil {
		return nil, err
	}
	for _, one := range signed {
		peer := avs.Peer{OperatorID: avs.Hash{31: 1}, Extension: one.Extension}
		if _, _, err := avs.Verify(plugin, tasks[2], peer, one.Payload); err != nil {
			return nil, err
		}
	}
	return signed, nil
}

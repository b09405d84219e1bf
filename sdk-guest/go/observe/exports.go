package observe

import (
	"eigenshift/avs"
	"eigenshift/internal/codec"
	"eigenshift/internal/convert"
	"eigenshift/internal/fault"
	"eigenshift/internal/guard"
	"eigenshift/internal/wit"
	types "eigenshift/internal/wit/eigenshift_avs_types"
	wire "eigenshift/internal/wit/eigenshift_observation_observer"
)

// handler is an Observer without its type parameters.
type handler interface {
	observe(wire.Question) ([]byte, error)
	combine(types.Task, []wire.Observation) ([][]byte, error)
}

var registered handler

func current() handler {
	if registered == nil {
		guard.Abort(fault.Unregistered("observe").Error())
	}
	return registered
}

// The generated bindings call the functions whose names start with export.

func exportObserve(question wire.Question) wit.Result[[]byte, types.TaskError] {
	value, err := guard.Run(func() ([]byte, error) { return current().observe(question) })
	return wit.From(value, err, fault.Task)
}

func exportCombine(task types.Task, observations []wire.Observation) wit.Result[[][]byte, types.TaskError] {
	payloads, err := guard.Run(func() ([][]byte, error) { return current().combine(task, observations) })
	return wit.From(payloads, err, fault.Task)
}

type adapter[Req, Resp, V any] struct{ Observer[Req, Resp, V] }

func (a adapter[Req, Resp, V]) observe(question wire.Question) ([]byte, error) {
	request, err := codec.DecodeRequest[Req](question.Request)
	if err != nil {
		return nil, err
	}
	value, err := a.Observe(Question[Req]{
		Request:        request,
		Service:        convert.Service(question.Service),
		ReferenceBlock: convert.Block(question.ReferenceBlock),
		ReferenceTime:  convert.Time(question.ReferenceTime),
	})
	if err != nil {
		return nil, err
	}
	return codec.Encode(value)
}

func (a adapter[Req, Resp, V]) combine(encoded types.Task, observations []wire.Observation) ([][]byte, error) {
	task, err := convert.Task[Req](encoded)
	if err != nil {
		return nil, err
	}
	seen := make([]Observation[V], 0, len(observations))
	for _, one := range observations {
		// An error here would let one malicious operator halt the AVS.
		if value, err := codec.DecodeCanonical[V](one.Value); err == nil {
			seen = append(seen, Observation[V]{avs.Hash(one.OperatorId), convert.Stakes(one.Stakes), value})
		}
	}
	responses, err := a.Combine(task, seen)
	if err != nil {
		return nil, err
	}
	return codec.EncodeResponses(responses)
}

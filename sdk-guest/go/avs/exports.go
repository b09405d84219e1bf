package avs

import (
	"errors"
	"time"

	"eigenshift/internal/codec"
	"eigenshift/internal/fault"
	"eigenshift/internal/guard"
	"eigenshift/internal/wit"
	lifecycle "eigenshift/internal/wit/eigenshift_avs_task_lifecycle"
	wire "eigenshift/internal/wit/eigenshift_avs_types"
)

// handler is a Plugin without its type parameters.
type handler interface {
	Describe() Descriptor
	respond(wire.Task) ([][]byte, error)
	prepare(wire.Task, [][]byte) ([]lifecycle.Signable, error)
	verify(wire.Task, lifecycle.PeerResponse) (lifecycle.AggregateKey, error)
}

var registered handler

func current() handler {
	if registered == nil {
		guard.Abort(fault.Unregistered("avs").Error())
	}
	return registered
}

// The generated bindings call the functions whose names start with export.

func exportDescribe() lifecycle.Descriptor {
	described := guard.Must(current().Describe)
	return lifecycle.Descriptor{
		Name:    fault.String(described.Name),
		Version: fault.String(described.Version),
		Schema:  fault.String(described.Schema),
	}
}

func exportOnTaskRequest(task wire.Task) wit.Result[[][]byte, wire.TaskError] {
	payloads, err := guard.Run(func() ([][]byte, error) { return current().respond(task) })
	return wit.From(payloads, err, fault.Task)
}

func exportOnSubmitTaskToLeader(task wire.Task, payloads [][]byte) wit.Result[[]lifecycle.Signable, wire.TaskError] {
	signables, err := guard.Run(func() ([]lifecycle.Signable, error) { return current().prepare(task, payloads) })
	return wit.From(signables, err, fault.Task)
}

// A panic traps here, as in Rust. A rejection would blame the peer for the plugin's bug.
func exportOnLeaderProcessTaskResponse(
	task wire.Task, response lifecycle.PeerResponse,
) wit.Result[lifecycle.AggregateKey, lifecycle.Rejection] {
	return guard.Must(func() wit.Result[lifecycle.AggregateKey, lifecycle.Rejection] {
		key, err := current().verify(task, response)
		return wit.From(key, err, toRejection)
	})
}

func toRejection(err error) lifecycle.Rejection {
	var rejection *Rejection
	if !errors.As(err, &rejection) {
		return lifecycle.Rejection{Code: "rejected", Message: fault.Text(err)}
	}
	return lifecycle.Rejection{Code: fault.String(rejection.Code), Message: fault.String(rejection.Message)}
}

type adapter[Req, Resp any] struct{ Plugin[Req, Resp] }

// decodeTask repeats convert.Task, which this package cannot import.
func decodeTask[Req any](task wire.Task) (Task[Req], error) {
	request, err := codec.DecodeRequest[Req](task.Request)
	return Task[Req]{
		Index:          task.Index,
		Request:        request,
		Service:        Service{task.Service.Avs, task.Service.ChainId, Address(task.Service.ServiceManager)},
		ReferenceBlock: BlockID{task.ReferenceBlock.Number, Hash(task.ReferenceBlock.Hash)},
		ReferenceTime:  time.Unix(int64(task.ReferenceTime), 0).UTC(),
	}, err
}

func (a adapter[Req, Resp]) respond(encoded wire.Task) ([][]byte, error) {
	task, err := decodeTask[Req](encoded)
	if err != nil {
		return nil, err
	}
	responses, err := a.Respond(task)
	if err != nil {
		return nil, err
	}
	return codec.EncodeResponses(responses)
}

func (a adapter[Req, Resp]) prepare(encoded wire.Task, payloads [][]byte) ([]lifecycle.Signable, error) {
	task, err := decodeTask[Req](encoded)
	if err != nil {
		return nil, err
	}
	prepared, err := Prepare(a.Plugin, task, payloads)
	signables := make([]lifecycle.Signable, len(prepared))
	for i, one := range prepared {
		signables[i] = lifecycle.Signable{Key: one.Key, Payload: one.Payload, Digest: one.Digest[:], Extension: one.Extension}
	}
	return signables, err
}

func (a adapter[Req, Resp]) verify(encoded wire.Task, response lifecycle.PeerResponse) (lifecycle.AggregateKey, error) {
	task, err := decodeTask[Req](encoded)
	if err != nil {
		return lifecycle.AggregateKey{}, Reject("invalid-task", "%s", fault.Reason(err, ErrInvalidTask))
	}
	key, digest, err := Verify(a.Plugin, task, Peer{Hash(response.OperatorId), response.Extension}, response.Payload)
	return lifecycle.AggregateKey{TaskIndex: task.Index, Key: key, Digest: digest[:]}, err
}

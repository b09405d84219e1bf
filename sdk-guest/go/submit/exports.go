package submit

import (
	"errors"
	"fmt"

	"eigenshift/avs"
	"eigenshift/internal/codec"
	"eigenshift/internal/convert"
	"eigenshift/internal/fault"
	"eigenshift/internal/guard"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_task_submission"
)

// handler is a Submitter without its type parameters.
type handler interface {
	decide(wire.Task, []wire.Certificate, bool, wire.BlockId) (wire.Decision, error)
	isAnswered(wire.Task, wire.BlockId) (bool, error)
}

var registered handler

func current() handler {
	if registered == nil {
		guard.Abort(fault.Unregistered("submit").Error())
	}
	return registered
}

// The generated bindings call the functions whose names start with export.

func exportSubmit(
	task wire.Task, certificates []wire.Certificate, final bool, block wire.BlockId,
) wit.Result[wire.Decision, wire.SubmissionError] {
	decision, err := guard.Run(func() (wire.Decision, error) { return current().decide(task, certificates, final, block) })
	return wit.From(decision, err, toError)
}

func exportIsAnswered(task wire.Task, block wire.BlockId) wit.Result[bool, wire.SubmissionError] {
	answered, err := guard.Run(func() (bool, error) { return current().isAnswered(task, block) })
	return wit.From(answered, err, toError)
}

func toError(err error) wire.SubmissionError {
	if milliseconds, ok := fault.Retry(err); ok {
		return wire.MakeSubmissionErrorRetryAfterMs(milliseconds)
	}
	return wire.MakeSubmissionErrorOther(fault.Text(err))
}

type adapter[Req, Resp any] struct{ Submitter[Req, Resp] }

func (a adapter[Req, Resp]) decide(
	encoded wire.Task, certified []wire.Certificate, final bool, block wire.BlockId,
) (wire.Decision, error) {
	task, err := convert.Task[Req](encoded)
	if err != nil {
		return wire.Decision{}, err
	}
	certificates := make([]Certificate[Resp], len(certified))
	for i, one := range certified {
		response, err := codec.DecodeCanonical[Resp](one.Payload)
		if err != nil {
			return wire.Decision{}, fmt.Errorf("a certificate's response is %w", err)
		}
		certificates[i] = Certificate[Resp]{one.Key, response, avs.Hash(one.Digest), one.Quorums, one.Proof}
	}
	transaction, err := a.Submit(task, certificates, final, convert.Block(block))
	switch {
	case errors.Is(err, ErrNotYet):
		return wire.MakeDecisionNotYet(), nil
	case errors.Is(err, ErrFailed):
		return wire.MakeDecisionFail(fault.Reason(err, ErrFailed)), nil
	case err != nil:
		return wire.Decision{}, err
	}
	converted, err := convert.Transaction(transaction)
	return wire.MakeDecisionSubmit(converted), err
}

func (a adapter[Req, Resp]) isAnswered(encoded wire.Task, block wire.BlockId) (bool, error) {
	task, err := convert.Task[Req](encoded)
	if err != nil {
		return false, err
	}
	return a.IsAnswered(task, convert.Block(block))
}

package convert

import (
	"errors"

	"eigenshift/avs"
	"eigenshift/internal/fault"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_task_source"
)

// NewTask has the fields of source.NewTask. Package source imports this package, so its types are not available here.
type NewTask[Req any] struct {
	Index        *uint32
	Request      Req
	KeysExpected uint32
}

// Plan converts the fields of a source.Plan for the host.
func Plan[Req any](task *NewTask[Req], transaction *avs.Transaction, reason string) (wire.Plan, error) {
	switch {
	case task != nil && transaction != nil:
		return wire.Plan{}, errors.New("the plan has both a task and a transaction: choose one")
	case task != nil:
		request, err := avs.Encode(task.Request)
		converted := wire.NewTask{Index: wit.Optional(task.Index), Request: request, KeysExpected: task.KeysExpected}
		return wire.MakePlanCreate(converted), err
	case transaction != nil:
		converted, err := Transaction(*transaction)
		return wire.MakePlanTransact(converted), err
	}
	return wire.MakePlanIgnore(fault.String(reason)), nil
}

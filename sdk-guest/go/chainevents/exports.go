package chainevents

import (
	"eigenshift/avs"
	"eigenshift/internal/convert"
	"eigenshift/internal/fault"
	"eigenshift/internal/guard"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_chains_events"
)

// planner is a Handler without its type parameter.
type planner interface {
	plan(avs.Service, avs.BlockID, uint64, avs.Log) (wire.Plan, error)
}

var registered planner

// The generated bindings call the functions whose names start with export.

func exportOnChainEvent(
	service wire.Service, block wire.BlockId, chainID uint64, event wire.EventLog,
) wit.Result[wire.Plan, wire.SourceError] {
	plan, err := guard.Run(func() (wire.Plan, error) {
		if registered == nil {
			return wire.Plan{}, fault.Unregistered("chainevents")
		}
		return registered.plan(convert.Service(service), convert.Block(block), chainID, convert.Log(event))
	})
	return wit.From(plan, err, fault.Source)
}

type adapter[Req any] struct{ Handler[Req] }

func (a adapter[Req]) plan(service avs.Service, block avs.BlockID, chainID uint64, event avs.Log) (wire.Plan, error) {
	plan, err := a.OnChainEvent(service, block, chainID, event)
	if err != nil {
		return wire.Plan{}, err
	}
	return convert.Plan((*convert.NewTask[Req])(plan.Task), plan.Transaction, plan.Reason)
}

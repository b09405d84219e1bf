package source

import (
	"eigenshift/avs"
	"eigenshift/internal/convert"
	"eigenshift/internal/fault"
	"eigenshift/internal/guard"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_task_source"
)

// handler is a Source without its type parameter.
type handler interface {
	EventFilters(avs.Service) []Filter
	plan(avs.Service, avs.BlockID, Trigger) (wire.Plan, error)
}

var registered handler

func current() handler {
	if registered == nil {
		guard.Abort(fault.Unregistered("source").Error())
	}
	return registered
}

// The generated bindings call the functions whose names start with export.

func exportEventFilters(service wire.Service) []wire.EventFilter {
	filters := guard.Must(func() []Filter { return current().EventFilters(convert.Service(service)) })
	return convert.Each(filters, func(filter Filter) wire.EventFilter {
		return wire.EventFilter{Address: filter.Address[:], Topics0: convert.Topics(filter.Topics0)}
	})
}

func exportOnTrigger(service wire.Service, block wire.BlockId, trigger wire.Trigger) wit.Result[wire.Plan, wire.SourceError] {
	plan, err := guard.Run(func() (wire.Plan, error) {
		return current().plan(convert.Service(service), convert.Block(block), toTrigger(trigger))
	})
	return wit.From(plan, err, fault.Source)
}

func toTrigger(trigger wire.Trigger) Trigger {
	switch trigger.Tag() {
	case wire.Trigger_Timer:
		return Timer{Name: trigger.Timer().F0, Slot: trigger.Timer().F1}
	case wire.Trigger_Event:
		return Event{convert.Log(trigger.Event())}
	}
	return Request(trigger.Request())
}

type adapter[Req any] struct{ Source[Req] }

func (a adapter[Req]) plan(service avs.Service, block avs.BlockID, trigger Trigger) (wire.Plan, error) {
	plan, err := a.OnTrigger(service, block, trigger)
	if err != nil {
		return wire.Plan{}, err
	}
	return convert.Plan((*convert.NewTask[Req])(plan.Task), plan.Transaction, plan.Reason)
}

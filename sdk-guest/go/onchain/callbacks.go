package onchain

import (
	"errors"

	"eigenshift/avs"
	"eigenshift/source"
)

// errUnmarked ends the callbacks that the host replaces in a component that eigenshift plugin build has marked.
var errUnmarked = errors.New("the node answers an AvsBase only for a plugin that `eigenshift plugin build` has built")

// callbacks implements avs.Plugin and source.Source.
type callbacks[Req, Resp any] struct {
	avs.Defaults[Question[Req], Resp]
	plugin  Plugin[Req, Resp]
	respond func(Req, Context) (Resp, error) // Nil in a plugin that observes.
}

func (c callbacks[Req, Resp]) Describe() avs.Descriptor {
	return avs.Descriptor{Name: c.plugin.Name, Version: c.plugin.Version, Schema: c.plugin.Schema}
}

func (c callbacks[Req, Resp]) Respond(task avs.Task[Question[Req]]) ([]Resp, error) {
	if c.respond == nil {
		return c.Defaults.Respond(task)
	}
	context := Context{task.Request.Origin, task.Service, task.ReferenceBlock, task.ReferenceTime}
	response, err := c.respond(task.Request.Request, context)
	return []Resp{response}, err
}

// Digest cannot return an error. Both callbacks that the host replaces for signing call it.
func (callbacks[Req, Resp]) Digest(avs.Task[Question[Req]], Resp) avs.Hash { panic(errUnmarked) }

// EventFilters leaves two things to the host: the topic, and the service manager in place of an empty list.
func (c callbacks[Req, Resp]) EventFilters(service avs.Service) []source.Filter {
	if c.plugin.Contracts == nil {
		return nil
	}
	var filters []source.Filter
	for _, contract := range c.plugin.Contracts(service) {
		filters = append(filters, source.Filter{Address: contract})
	}
	return filters
}

func (c callbacks[Req, Resp]) OnTrigger(
	service avs.Service, _ avs.BlockID, trigger source.Trigger,
) (source.Plan[Question[Req]], error) {
	if _, isEvent := trigger.(source.Event); isEvent {
		return source.Plan[Question[Req]]{}, errUnmarked
	}
	// Only events create tasks. Otherwise a leader could have a real question answered at a block of its choice.
	if c.plugin.Ask != nil {
		if transaction, err := c.plugin.Ask(service, trigger); err != nil || transaction != nil {
			return source.Plan[Question[Req]]{Transaction: transaction}, err
		}
	}
	return source.Ignore[Question[Req]]("only the contract's questions create tasks: call the contract"), nil
}

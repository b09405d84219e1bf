// Package observing is package onchain for operators that see different values. Add the table [observe] to avs.toml.
//
// It is a separate package, because a plugin that imports package observe exports that interface.
package observing

import (
	"eigenshift/avs"
	"eigenshift/observe"
	"eigenshift/onchain"
)

// Register replaces [onchain.Register]. For every question, each operator calls see for its own value, and then combine
// with the values of all. The rules of [observe.Observer] apply: combine must be deterministic, and a malicious operator
// can report any value.
func Register[Req, Resp, V any](
	plugin onchain.Plugin[Req, Resp],
	see func(Req, onchain.Context) (V, error),
	combine func(Req, []observe.Observation[V], onchain.Context) (Resp, error),
) {
	onchain.Register(plugin, nil)
	observe.Register(observer[Req, Resp, V]{see, combine})
}

type observer[Req, Resp, V any] struct {
	see     func(Req, onchain.Context) (V, error)
	combine func(Req, []observe.Observation[V], onchain.Context) (Resp, error)
}

func (o observer[Req, Resp, V]) Observe(asked observe.Question[onchain.Question[Req]]) (V, error) {
	return o.see(asked.Request.Request, onchain.Context{
		Question:       asked.Request.Origin,
		Service:        asked.Service,
		ReferenceBlock: asked.ReferenceBlock,
		ReferenceTime:  asked.ReferenceTime,
	})
}

func (o observer[Req, Resp, V]) Combine(
	task avs.Task[onchain.Question[Req]], seen []observe.Observation[V],
) ([]Resp, error) {
	response, err := o.combine(task.Request.Request, seen, onchain.Context{
		Question:       task.Request.Origin,
		Service:        task.Service,
		ReferenceBlock: task.ReferenceBlock,
		ReferenceTime:  task.ReferenceTime,
	})
	return []Resp{response}, err
}

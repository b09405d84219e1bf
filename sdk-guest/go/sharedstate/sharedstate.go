// Package sharedstate folds contract events into a map that all operators share. The service manager inherits AvsBase
// and SharedState, and keeps the map's Merkle root. The author writes one function:
//
//	func step(events []avs.Log, scores *sharedstate.Map[avs.Address, *big.Int]) error { … }
//
//	func init() { sharedstate.Register(bindings.Plugin("my-avs", "0.1.0"), step) }
//
// avs.toml needs the table [state], a timer, the imports chain and state, and the functions advance and answer.
//
// To decode events, use [abi.MustEvent]. To test step, call it with a map from [InMemory].
//
// Package state is different: it is each operator's local store.
package sharedstate

import (
	"fmt"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/internal/convert"
	"eigenshift/internal/fault"
	"eigenshift/internal/guard"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_types"
	"eigenshift/onchain"
	"eigenshift/source"
)

// Register replaces [onchain.Register]. It makes the host call step with the next events, in chain order. The host
// chooses how many events a call gets, so the map must not depend on that. After an error or a panic, the host discards
// the changes, and no event is consumed. Of the other imports, only log and the defaults of config work in step.
// With timestamps = true under [state], so does [chain.HeaderAt], for the blocks of the call's events.
//
// Register overwrites the hook Ask: a timer or an administrator's request calls advance on the service manager if a
// step is due.
func Register[Req, Resp, K, V any](plugin onchain.Plugin[Req, Resp], step func([]avs.Log, *Map[K, V]) error) {
	plugin.Ask = advanceIfDue
	onchain.Register(plugin, func(Req, onchain.Context) (none Resp, _ error) {
		return none, avs.NotApplicable("the plugin only folds events into shared state: add the table [state] to avs.toml")
	})
	registered = func(events []avs.Log, entries store) error { return step(events, &Map[K, V]{store: entries}) }
}

var registered = func([]avs.Log, store) error { return fault.Unregistered("sharedstate") }

func fold(events []wire.EventLog, entries store) wit.Result[wit.Unit, wire.TaskError] {
	unit, err := guard.Run(func() (wit.Unit, error) {
		return wit.Unit{}, registered(convert.Each(events, convert.Log), entries)
	})
	return wit.From(unit, err, fault.Task)
}

func advanceIfDue(service avs.Service, _ source.Trigger) (*avs.Transaction, error) {
	var isDue bool
	result, err := chain.Call(service.ServiceManager, selector("isStepDue()"))
	if err == nil {
		err = abi.Decode(result, &isDue)
	}
	if err != nil {
		return nil, fmt.Errorf("calling isStepDue on the service manager: %w", err)
	}
	if !isDue {
		return nil, nil
	}
	return &avs.Transaction{To: service.ServiceManager, Data: selector("advance()")}, nil
}

func selector(signature string) []byte {
	hash := abi.Topic(signature)
	return hash[:4]
}

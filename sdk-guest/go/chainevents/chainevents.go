// Package chainevents creates tasks from the events of source chains: those that an event trigger with the key chain
// selects in avs.toml. The plugin must also register a [source.Source].
//
// It is separate from package chains, so that a plugin that only reads source chains does not export this interface.
package chainevents

import (
	"eigenshift/avs"
	"eigenshift/source"
)

// Handler decides which events become tasks. Every operator calls it again to check a task's origin, so it must be
// deterministic.
type Handler[Req any] interface {
	// OnChainEvent returns [source.Create] or [source.Ignore] for an event of the chain chainID. The block is the task's
	// reference block on the AVS's chain: the first one whose anchor includes the event. The packages chain and chains
	// work. After [avs.InvalidTask], the host drops the event. After another error it retries.
	OnChainEvent(service avs.Service, block avs.BlockID, chainID uint64, event avs.Log) (source.Plan[Req], error)
}

// Register makes the host call handler. Call it in an init function.
func Register[Req any](handler Handler[Req]) { registered = adapter[Req]{handler} }

// Package observe lets operators that see different values agree on one result. Add the table [observe] to avs.toml.
//
// Each operator observes, the leader collects the signed observations, and every operator combines them to the same
// responses. Once a plugin imports this package, the host no longer calls its Respond.
//
// [Median], [Majority] and [Within] weight each value by its operator's stake in the first quorum. Their guarantees hold
// while Byzantine operators have less than half of the observers' stake. Never remove honest observations first:
// Byzantine operators could be the majority of the rest.
package observe

import (
	"math/big"
	"time"

	"eigenshift/avs"
)

// Observer replaces the method Respond of [avs.Plugin]. V is what one operator sees. It is encoded with [avs.Encode], in
// at most observe.max-bytes. Decoding it must not panic for any bytes.
type Observer[Req, Resp, V any] interface {
	// Observe returns this operator's value. Every granted import works. After an error, this operator is not among the
	// observers.
	Observe(question Question[Req]) (V, error)

	// Combine returns the responses, and must be deterministic. The observations are sorted by operator id; those that
	// are not canonically encoded are left out. A malicious operator can report any value of the type.
	Combine(task avs.Task[Req], seen []Observation[V]) ([]Resp, error)
}

// Register makes the host call observer. Call it in an init function.
func Register[Req, Resp, V any](observer Observer[Req, Resp, V]) {
	registered = adapter[Req, Resp, V]{observer}
}

// Question is an [avs.Task] that has no index yet.
type Question[Req any] struct {
	Request        Req
	Service        avs.Service
	ReferenceBlock avs.BlockID
	ReferenceTime  time.Time
}

// Observation is what one operator saw. The host has verified the operator and its stakes, but not the value.
type Observation[V any] struct {
	OperatorID avs.Hash
	Stakes     []*big.Int // In each quorum of the AVS.
	Value      V
}

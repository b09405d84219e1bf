// Package rotation chooses the next leader, if the cluster's setting rotation-order is plugin.
package rotation

import (
	"math/big"

	"eigenshift/avs"
	"eigenshift/internal/convert"
	"eigenshift/internal/fault"
	"eigenshift/internal/guard"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_rotation"
)

// Rotation must be deterministic: every node calls it and must get the same result. No import works.
type Rotation interface {
	// Next returns the index of the next leader; one out of range counts as 0. The candidates are sorted by operator id,
	// and there is at least one. last is the present leader, or nil. seed is equal on every node.
	Next(candidates []Candidate, last *avs.Hash, seed avs.Hash) int
}

// Candidate is an operator that may become the leader.
type Candidate struct {
	OperatorID avs.Hash
	Stakes     []*big.Int // In each quorum of the AVS.
}

// Register makes the host call rotation. Call it in an init function.
func Register(rotation Rotation) { registered = rotation }

var registered Rotation

func current() Rotation {
	if registered == nil {
		guard.Abort(fault.Unregistered("rotation").Error())
	}
	return registered
}

// The generated bindings call the functions whose names start with export.

func exportNext(listed []wire.Candidate, leader wit.Option[[]byte], seed []byte) uint32 {
	index := guard.Must(func() int {
		candidates := convert.Each(listed, func(one wire.Candidate) Candidate {
			return Candidate{avs.Hash(one.OperatorId), convert.Stakes(one.Stakes)}
		})
		var last *avs.Hash
		if id, ok := leader.Get(); ok {
			last = (*avs.Hash)(id)
		}
		return current().Next(candidates, last, avs.Hash(seed))
	})
	if index < 0 || index >= len(listed) {
		return 0
	}
	return uint32(index)
}

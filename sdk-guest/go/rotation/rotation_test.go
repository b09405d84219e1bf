package rotation

import (
	"testing"

	"eigenshift/avs"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_rotation"
)

// offset adds the first bytes of seed and leader.
type offset struct{}

func (offset) Next(_ []Candidate, last *avs.Hash, seed avs.Hash) int {
	if last == nil {
		return -1
	}
	return int(last[0] + seed[0])
}

func TestAnIndexOutOfRangeCountsAsZero(t *testing.T) {
	Register(offset{})
	hash := func(first byte) []byte { return append([]byte{first}, make([]byte, 31)...) }
	candidates := []wire.Candidate{{OperatorId: hash(0)}, {OperatorId: hash(1)}, {OperatorId: hash(2)}}
	for _, c := range []struct {
		last wit.Option[[]byte]
		want uint32
	}{{wit.Some(hash(1)), 2}, {wit.Some(hash(2)), 0}, {wit.None[[]byte](), 0}} {
		if got := exportNext(candidates, c.last, hash(1)); got != c.want {
			t.Errorf("after %v: got %d; want %d", c.last, got, c.want)
		}
	}
}

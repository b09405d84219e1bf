package observe

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"slices"

	"eigenshift/avs"
)

// Map replaces each value, for example with one of its fields.
func Map[V, W any](seen []Observation[V], convert func(V) W) []Observation[W] {
	mapped := make([]Observation[W], len(seen))
	for i, one := range seen {
		mapped[i] = Observation[W]{one.OperatorID, one.Stakes, convert(one.Value)}
	}
	return mapped
}

// Median returns the lowest value with half of the observers' stake at or below it. Byzantine operators with less than
// half of that stake cannot move it outside the range of the honest values. It fails if no observer has stake.
func Median[V cmp.Ordered](seen []Observation[V]) (V, error) { return MedianFunc(seen, cmp.Compare[V]) }

// MedianFunc is like [Median], with a total order such as (*big.Int).Cmp.
func MedianFunc[V any](seen []Observation[V], compare func(a, b V) int) (V, error) {
	sorted := slices.Clone(seen)
	slices.SortStableFunc(sorted, func(a, b Observation[V]) int { return compare(a.Value, b.Value) })
	total := stakeOf(seen, func(V) bool { return true })
	reached := new(big.Int)
	for _, one := range sorted {
		reached.Add(reached, stake(one))
		if reached.Sign() > 0 && twice(reached).Cmp(total) >= 0 {
			return one.Value, nil
		}
	}
	var none V
	return none, errors.New("no operator with stake gave a valid observation")
}

// Majority returns the value that more than half of the observers' stake reported. A Byzantine minority can make it
// fail only if honest operators disagree.
func Majority[V cmp.Ordered](seen []Observation[V]) (V, error) {
	return MajorityFunc(seen, cmp.Compare[V])
}

// MajorityFunc is like [Majority], with a total order such as bytes.Compare.
func MajorityFunc[V any](seen []Observation[V], compare func(a, b V) int) (V, error) {
	// A value with more than half of the stake is also the median.
	middle, err := MedianFunc(seen, compare)
	if err == nil && !isMajority(seen, func(value V) bool { return compare(value, middle) == 0 }) {
		var none V
		return none, errors.New("no value has more than half of the observers' stake")
	}
	return middle, err
}

// Integer is an integer type of Go.
type Integer interface {
	~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64
}

// Within returns the [Median], if more than half of the observers' stake is within basisPoints of it. 50 basis points
// are 0.5 % of the median, so only 0 is near a median of 0.
func Within[V Integer](seen []Observation[V], basisPoints uint32) (V, error) {
	wide := Map(seen, func(value V) *big.Int {
		if value < 0 {
			return big.NewInt(int64(value))
		}
		return new(big.Int).SetUint64(uint64(value))
	})
	if _, err := WithinBig(wide, basisPoints); err != nil {
		return 0, err
	}
	return Median(seen)
}

// WithinBig is like [Within], for integers of any size.
func WithinBig(seen []Observation[*big.Int], basisPoints uint32) (*big.Int, error) {
	middle, err := MedianFunc(seen, (*big.Int).Cmp)
	if err != nil {
		return nil, err
	}
	tolerance := new(big.Int).Mul(middle, big.NewInt(int64(basisPoints)))
	isNear := func(value *big.Int) bool {
		distance := new(big.Int).Sub(value, middle)
		return distance.Mul(distance, big.NewInt(10_000)).CmpAbs(tolerance) <= 0
	}
	if !isMajority(seen, isNear) {
		return nil, fmt.Errorf("the observations differ by more than %d basis points", basisPoints)
	}
	return middle, nil
}

// Hash returns the keccak256 hash of abi.encodePacked(operatorId, uint64(value.length), value), concatenated over the
// observations. If a response includes it, anybody can check published observations against the chain.
func Hash[V any](seen []Observation[V]) (avs.Hash, error) {
	var packed []byte
	for _, one := range seen {
		value, err := avs.Encode(one.Value)
		if err != nil {
			return avs.Hash{}, err
		}
		packed = append(packed, one.OperatorID[:]...)
		packed = binary.BigEndian.AppendUint64(packed, uint64(len(value)))
		packed = append(packed, value...)
	}
	return avs.Keccak256(packed), nil
}

func stake[V any](one Observation[V]) *big.Int {
	if len(one.Stakes) == 0 {
		return new(big.Int)
	}
	return one.Stakes[0]
}

func stakeOf[V any](seen []Observation[V], counts func(V) bool) *big.Int {
	sum := new(big.Int)
	for _, one := range seen {
		if counts(one.Value) {
			sum.Add(sum, stake(one))
		}
	}
	return sum
}

func isMajority[V any](seen []Observation[V], agrees func(V) bool) bool {
	return twice(stakeOf(seen, agrees)).Cmp(stakeOf(seen, func(V) bool { return true })) > 0
}

func twice(number *big.Int) *big.Int { return new(big.Int).Lsh(number, 1) }

package observe_test

import (
	"fmt"
	"math"
	"math/big"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/observe"
)

// The cases are those of sdk-guest/rust/tests/it/observe.rs.

// staked takes a value and a stake for each operator.
func staked(pairs ...int64) (seen []observe.Observation[int64]) {
	for ; len(pairs) > 0; pairs = pairs[2:] {
		seen = append(seen, observe.Observation[int64]{Value: pairs[0], Stakes: []*big.Int{big.NewInt(pairs[1])}})
	}
	return seen
}

// shown returns the value, or "error".
func shown[V any](value V, err error) string {
	if err != nil {
		return "error"
	}
	return fmt.Sprint(value)
}

func expect(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("got %s; want %s", got, want)
	}
}

func TestAThirdOfTheStakeNeitherLeavesTheHonestValuesNorCausesAnError(t *testing.T) {
	for _, forged := range []int64{math.MinInt64, -1000, 0, 999, 1002, 1005, math.MaxInt64} {
		seen := staked(1000, 17, forged, 33, 1004, 17)
		want := fmt.Sprint(min(max(forged, 1000), 1004))
		expect(t, shown(observe.Median(seen)), want)
		expect(t, shown(observe.Within(seen, 40)), want)
		expect(t, shown(observe.Majority(staked(7, 17, forged, 33, 7, 17))), "7")
	}
}

func TestStakeCountsAndTheNumberOfOperatorsDoesNot(t *testing.T) {
	expect(t, shown(observe.Median(staked(0, 0, 1, 1, 1, 1, 9, 3))), "9")
	expect(t, shown(observe.Median(staked(1, 0))), "error")
	expect(t, shown(observe.Median(staked())), "error")
	expect(t, shown(observe.Median([]observe.Observation[int]{{Value: 1}})), "error")
}

func TestHalfOfTheStakeIsNoMajority(t *testing.T) {
	seen := staked(1005, 1, 1000, 1)
	expect(t, shown(observe.Majority(seen)), "error")
	expect(t, shown(observe.Within(seen, 49)), "error")
	expect(t, shown(observe.Within(seen, 50)), "1000")
	expect(t, shown(observe.Within(staked(-5, 1, 5, 1), 50)), "error")
}

func TestTheLargestValuesAndStakesDoNotOverflow(t *testing.T) {
	seen := staked(math.MaxInt64, math.MaxInt64, math.MinInt64, math.MaxInt64)
	expect(t, shown(observe.Within(seen, 19_999)), "error")
	expect(t, shown(observe.Within(seen, math.MaxUint32)), "-9223372036854775808")
	expect(t, shown(observe.Within(avstest.Observations[uint64](math.MaxUint64, 0, math.MaxUint64), 1)), "18446744073709551615")
}

func TestTheHashIsThatOfOtherLanguages(t *testing.T) {
	got := shown(observe.Hash(avstest.Observations(avs.Raw("215"))))
	expect(t, got, "0xa11f48e531f68f24e318af11d4c5207d29cfcc086970c7efe854cc2d373da240")
}

func ExampleMedian() {
	fmt.Println(observe.Median(avstest.Observations(101, 99, 100, 1_000_000)))
	// Output: 100 <nil>
}

func ExampleMap() {
	type weather struct {
		Sky    string
		Tenths int16
	}
	seen := avstest.Observations(weather{"rain", 90}, weather{"sun", 95}, weather{"rain", 91})
	fmt.Println(observe.Majority(observe.Map(seen, func(one weather) string { return one.Sky })))
	// Output: rain <nil>
}

func ExampleWithin() {
	fmt.Println(observe.Within(avstest.Observations(1_000, 1_004, 9_999), 50))
	fmt.Println(observe.Within(avstest.Observations(1_000, 1_100, 9_999), 50))
	// Output:
	// 1004 <nil>
	// 0 the observations differ by more than 50 basis points
}

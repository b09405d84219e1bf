package sharedstate

import (
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// filled returns a map in which each key is its own value.
func filled(t *testing.T, keys ...uint32) *Map[uint32, uint32] {
	m := InMemory[uint32, uint32](10_000)
	for _, key := range keys {
		check(t, m.Set(key, key))
	}
	return m
}

func words(digits ...string) string {
	var all string
	for _, word := range digits {
		all += strings.Repeat("0", 64-len(word)) + word
	}
	return all
}

func checkStored[K, V any](t *testing.T, key K, value V, wantKey, wantValue string) {
	t.Helper()
	m := InMemory[K, V](1)
	check(t, m.Set(key, value))
	stored := m.store.(*memoryStore).entries[0]
	if hex.EncodeToString(stored.Key) != wantKey || hex.EncodeToString(stored.Value) != wantValue {
		t.Errorf("stored %x => %x", stored.Key, stored.Value)
	}
	if got, ok, err := m.Get(key); !ok || err != nil || fmt.Sprint(got) != fmt.Sprint(value) {
		t.Errorf("got %v, %v, %v; want %v", got, ok, err, value)
	}
}

func TestStoredBytesAreThoseOfSoliditysAbiEncode(t *testing.T) {
	type static struct {
		Block  uint64
		IsOpen bool
	}
	type dynamic struct {
		Count uint8
		Name  string
	}
	text := "6869" + strings.Repeat("0", 60)
	checkStored(t, avs.Address{19: 7}, big.NewInt(255), words("7"), words("ff"))
	checkStored(t, "hi", static{9, true}, words("20", "2", text), words("9", "1"))
	checkStored(t, static{9, false}, dynamic{3, "hi"}, words("9", "0"), words("20", "3", "40", "2", text))
	checkStored(t, false, []byte(nil), words("0"), words("20", "0"))
}

func TestAZeroValueIsPresentAndADeletedOneIsAbsent(t *testing.T) {
	m := filled(t, 0, 1)
	check(t, errors.Join(m.Delete(1), m.Delete(2)))
	for key, want := range []bool{true, false, false} {
		if _, ok, err := m.Get(uint32(key)); ok != want || err != nil {
			t.Errorf("key %d: got %v, %v", key, ok, err)
		}
	}
}

func TestAFullMapRefusesOnlyGrowth(t *testing.T) {
	m := InMemory[uint8, bool](1)
	check(t, m.Set(1, false))
	if err := m.Set(2, true); !errors.Is(err, ErrFull) {
		t.Errorf("got %v", err)
	}
	check(t, errors.Join(m.Set(1, true), m.Delete(1), m.Set(2, true)))
}

func TestWhatCannotBeStoredIsAnErrorAndKeepsTheOldValue(t *testing.T) {
	m := InMemory[string, []*big.Int](9)
	check(t, m.Set("key", nil))
	long := strings.Repeat("x", maxKeyBytes)
	_, _, getErr := m.Get(long)
	for name, err := range map[string]error{
		"get a long key": getErr,
		"set a long key": m.Set(long, nil),
		"long value":     m.Set("key", slices.Repeat([]*big.Int{big.NewInt(1)}, maxValueBytes/32)),
		"negative value": m.Set("key", []*big.Int{big.NewInt(-1)}),
		"not ABI":        InMemory[int, bool](1).Delete(1),
	} {
		if err == nil || errors.Is(err, ErrFull) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if got, ok, err := m.Get("key"); len(got) != 0 || !ok || err != nil {
		t.Errorf("got %v, %v, %v", got, ok, err)
	}
}

func TestAnEntryOfAnotherTypeIsAnErrorAndNotAbsent(t *testing.T) {
	one := abi.MustEncode(uint32(1))
	ignore := func(uint32, uint32) error { return nil }
	for _, data := range [][]byte{{}, one[1:], abi.MustEncode(uint64(1 << 32)), slices.Concat(one, one)} {
		m := filled(t)
		check(t, m.store.set(one, data))
		if _, _, err := m.Get(1); err == nil || m.ForEach(ignore) == nil {
			t.Errorf("the value %x was accepted", data)
		}
		m = filled(t)
		check(t, m.store.set(data, one))
		if m.ForEach(ignore) == nil {
			t.Errorf("the key %x was accepted", data)
		}
	}
}

// shortPages returns fewer entries than requested, as the host does beyond 1 MiB.
type shortPages struct{ store }

func (s shortPages) scan(start []byte, limit uint32) ([]entry, error) {
	return s.store.scan(start, min(limit, 3))
}

func TestIterationVisitsEachEntryOnceInKeyOrderWhateverThePageSize(t *testing.T) {
	var want []uint32
	for key := range uint32(2*maxPageEntries + 1) {
		want = append(want, key)
	}
	reversed := slices.Clone(want)
	slices.Reverse(reversed)
	full := filled(t, reversed...)
	for _, m := range []*Map[uint32, uint32]{full, {store: shortPages{full.store}}} {
		var got []uint32
		check(t, m.ForEach(func(key, _ uint32) error {
			got = append(got, key)
			return m.Set(key, 0)
		}))
		if !slices.Equal(got, want) {
			t.Errorf("visited %d keys", len(got))
		}
	}
}

func TestIterationSeesChangesAheadOfIt(t *testing.T) {
	type numbers = Map[uint32, uint32]
	ignore := func(uint32, uint32) error { return nil }
	for name, c := range map[string]struct {
		change func(*numbers) error
		want   []uint32
	}{
		"delete the current": {func(m *numbers) error { return m.Delete(10) }, []uint32{10, 20, 30}},
		"delete ahead":       {func(m *numbers) error { return m.Delete(20) }, []uint32{10, 30}},
		"update ahead":       {func(m *numbers) error { return m.Set(30, 7) }, []uint32{10, 20, 7}},
		"insert":             {func(m *numbers) error { return errors.Join(m.Set(15, 15), m.Set(5, 5)) }, []uint32{10, 15, 20, 30}},
		"before a nested iteration": {
			func(m *numbers) error { return errors.Join(m.Delete(20), m.ForEach(ignore)) }, []uint32{10, 30},
		},
		"in a nested iteration": {
			func(m *numbers) error {
				return m.ForEach(func(key, _ uint32) error {
					if key != 20 {
						return nil
					}
					return m.Delete(key)
				})
			}, []uint32{10, 30},
		},
	} {
		m := filled(t, 10, 20, 30)
		var got []uint32
		check(t, m.ForEach(func(key, value uint32) error {
			got = append(got, value)
			if key != 10 {
				return nil
			}
			return c.change(m)
		}))
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v; want %v", name, got, c.want)
		}
	}
}

func TestIterationStopsAtTheFirstError(t *testing.T) {
	stop := errors.New("stop")
	visits := 0
	err := filled(t, 1, 2).ForEach(func(uint32, uint32) error {
		visits++
		return stop
	})
	if err != stop || visits != 1 {
		t.Errorf("got %v after %d visits", err, visits)
	}
}

package abi

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math/big"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
)

// words aligns each word right, or left if it ends with "_".
func words(list ...string) []byte {
	var digits string
	for _, word := range list {
		if left, ok := strings.CutSuffix(word, "_"); ok {
			digits += left + strings.Repeat("0", 64-len(left))
		} else {
			digits += strings.Repeat("0", 64-len(word)) + word
		}
	}
	data, err := hex.DecodeString(digits)
	if err != nil {
		panic(err)
	}
	return data
}

type note struct {
	ID   uint8
	Text string
}

func TestValuesHaveSoliditysEncodingAndDecodeAgain(t *testing.T) {
	numbers := func(list ...int64) (converted []*big.Int) {
		for _, number := range list {
			converted = append(converted, big.NewInt(number))
		}
		return converted
	}
	for name, c := range map[string]struct {
		values []any
		want   []byte
	}{
		// The first two are the examples of Solidity's ABI specification.
		"f": {
			[]any{big.NewInt(0x123), []uint32{0x456, 0x789}, [10]byte([]byte("1234567890")), []byte("Hello, world!")},
			words("123", "80", "31323334353637383930_", "e0", "2", "456", "789", "d", "48656c6c6f2c20776f726c6421_"),
		},
		"g": {
			[]any{[][]*big.Int{numbers(1, 2), numbers(3)}, []string{"one", "two", "three"}},
			words("40", "140", "2", "40", "a0", "2", "1", "2", "1", "3", "3", "60", "a0", "e0",
				"3", "6f6e65_", "3", "74776f_", "5", "7468726565_"),
		},
		"negative": {
			[]any{int16(-30), Int256{big.NewInt(-1)}},
			words(strings.Repeat("f", 62)+"e2", strings.Repeat("f", 64)),
		},
		"static":        {[]any{[20]byte{19: 7}, true, [2]uint8{1, 2}, [2]uint16{1, 2}}, words("7", "1", "0102_", "1", "2")},
		"dynamic tuple": {[]any{note{1, "a"}}, words("20", "1", "40", "1", "61_")},
	} {
		if got, err := Encode(c.values...); err != nil || !bytes.Equal(got, c.want) {
			t.Errorf("%s: got %x, %v; want %x", name, got, err, c.want)
		}
		targets := make([]any, len(c.values))
		for i, value := range c.values {
			targets[i] = reflect.New(reflect.TypeOf(value)).Interface()
		}
		if err := Decode(c.want, targets...); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for i, target := range targets {
			if got := reflect.ValueOf(target).Elem().Interface(); !reflect.DeepEqual(got, c.values[i]) {
				t.Errorf("%s: decoded %v; want %v", name, got, c.values[i])
			}
		}
	}
}

func TestValuesWithoutAnEncodingAreRefused(t *testing.T) {
	type tree struct{ Children []tree }
	type private struct{ Public, _ uint8 }
	half := new(big.Int).Lsh(big.NewInt(1), 255)
	for _, value := range []any{
		nil, 1, 1.5, map[string]bool{}, tree{}, private{}, [33]byte{}, (*big.Int)(nil), big.NewInt(-1), modulus(), Int256{half},
	} {
		if got, err := Encode(value); err == nil {
			t.Errorf("%#v: got %x; want an error", value, got)
		}
	}
}

func TestMalformedDataIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		data   []byte
		target any
	}{
		"short":           {words("1")[:31], new(uint8)},
		"out of range":    {words("100"), new(uint8)},
		"no sign":         {words("ff"), new(int8)},
		"bool":            {words("2"), new(bool)},
		"address":         {words("01_"), new([20]byte)},
		"offset":          {words("ff_"), new([]byte)},
		"length":          {words("20", "ffffffff"), new([]uint64)},
		"not UTF-8":       {words("20", "1", "ff_"), new(string)},
		"shared contents": {words("20", "2", "40", "40", "1", "61_"), new([][]byte)},
		"no pointer":      {words("1"), uint8(0)},
	} {
		if Decode(c.data, c.target) == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestCorruptedDataNeverPanicsAndItsValueHasNoLargerEncoding(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	valid := MustEncode([][]note{{{1, "a"}, {2, "bc"}}, {}})
	for range 5000 {
		data := bytes.Clone(valid)
		data[random.IntN(len(data)/wordBytes)*wordBytes+wordBytes-1] = byte(random.IntN(256))
		data = data[:len(data)-random.IntN(2)*random.IntN(len(data))]
		var notes [][]note
		if Decode(data, &notes) == nil && len(MustEncode(notes)) > len(data) {
			t.Fatalf("%x grew to %v", data, notes)
		}
	}
}

func ExampleEncodeCall() {
	data, err := EncodeCall("transfer(address,uint256)", [20]byte{19: 1}, big.NewInt(5))
	fmt.Printf("%x %d %v\n", data[:4], len(data), err)
	// Output: a9059cbb 68 <nil>
}

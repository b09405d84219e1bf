package abi

import (
	"bytes"
	"fmt"
	"math/big"
	"reflect"
	"testing"
)

// tagged returns a struct whose only field has this value and tag.
func tagged(value any, tag string) reflect.Value {
	field := reflect.StructField{Name: "X", Type: reflect.TypeOf(value), Tag: reflect.StructTag(`sol:"` + tag + `"`)}
	wrapped := reflect.New(reflect.StructOf([]reflect.StructField{field})).Elem()
	wrapped.Field(0).Set(reflect.ValueOf(value))
	return wrapped
}

func TestATagSelectsTheSolidityType(t *testing.T) {
	for _, test := range []struct {
		value any
		tag   string
		like  any
	}{
		{[]uint8{1, 2}, "uint8", []uint16{1, 2}},
		{[20]uint8{1, 2}, "uint8", [20]uint16{1, 2}},
		{[][40]uint8{{7}}, "uint8", [][40]uint16{{7}}},
		{[][20]byte{{1, 2}}, "bytes20", [][32]byte{{1, 2}}},
		{[2]*big.Int{big.NewInt(-5), big.NewInt(5)}, "int72", [2]int8{-5, 5}},
		{int32(-1 << 23), "int24", int32(-1 << 23)},
	} {
		value := tagged(test.value, test.tag)
		want := MustEncode(tagged(test.like, "").Interface())
		if got, err := Encode(value.Interface()); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%v: got %x, %v; want %x", test, got, err, want)
		}
		decoded := reflect.New(value.Type())
		err := Decode(want, decoded.Interface())
		if err != nil || !reflect.DeepEqual(decoded.Elem().Interface(), value.Interface()) {
			t.Errorf("%v: decoded %v, %v", test, decoded, err)
		}
	}
}

func TestEachWidthAcceptsExactlyItsRange(t *testing.T) {
	check := func(number, wide any, tag string, fits bool) {
		value := tagged(number, tag)
		_, encoding := Encode(value.Interface())
		decoding := Decode(MustEncode(wide), reflect.New(value.Type()).Interface())
		if (encoding == nil) != fits || (decoding == nil) != fits {
			t.Errorf("%v as %s: got %v and %v", number, tag, encoding, decoding)
		}
	}
	for bits := uint(8); bits < 256; bits += 8 {
		half := new(big.Int).Lsh(big.NewInt(1), bits-1)
		ranges := map[string][2]*big.Int{
			"uint": {new(big.Int), new(big.Int).Add(half, half)},
			"int":  {new(big.Int).Neg(half), half},
		}
		for name, bounds := range ranges {
			for i, bound := range bounds {
				below := new(big.Int).Sub(bound, big.NewInt(1))
				check(bound, Int256{bound}, fmt.Sprint(name, bits), i == 0)
				check(below, Int256{below}, fmt.Sprint(name, bits), i == 1)
			}
		}
	}
	check(uint32(1<<24), uint32(1<<24), "uint24", false)
	check(int32(1<<23), int32(1<<23), "int24", false)
}

func TestATagThatDoesNotSuitItsFieldIsRefused(t *testing.T) {
	for tag, value := range map[string]any{
		"uint40": uint32(1), "int8": uint8(1), "uint16": int16(1), "uint7": uint8(1), "uint264": big.NewInt(1),
		"uint": big.NewInt(1), "bytes4": [5]byte{}, "bytes1": []byte{}, "bytes33": [33]byte{}, "uint8": "text",
	} {
		if _, err := Encode(tagged(value, tag).Interface()); err == nil {
			t.Errorf("%T was accepted as %s", value, tag)
		}
	}
}

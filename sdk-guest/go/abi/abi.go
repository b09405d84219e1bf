// Package abi encodes Go values in Solidity's contract ABI.
//
// The Go type determines the Solidity type:
//
//	bool, string                 bool, string
//	uint8 … uint64, int8 … int64 the same
//	*big.Int                     uint256
//	Int256                       int256
//	[20]byte, avs.Address        address
//	other [N]byte, avs.Hash      bytesN
//	[]byte                       bytes
//	[]T, [N]T                    T[], T[N]
//	struct                       tuple; all fields must be exported
//
// For other widths, such as uint128, use the next larger type: the encoding is the same. To work from a contract's JSON
// ABI, use go-ethereum's accounts/abi instead; it makes each call slower, because every instance initializes it.
package abi

import (
	"fmt"
	"math/big"
	"reflect"

	"eigenshift/internal/keccak"
)

// Int256 is a signed integer. A plain *big.Int is unsigned.
type Int256 struct{ Int *big.Int }

// Encode returns abi.encode(values...).
func Encode(values ...any) ([]byte, error) {
	items := make([]reflect.Value, len(values))
	for i, value := range values {
		if value == nil {
			return nil, fmt.Errorf("abi: value %d is nil", i)
		}
		items[i] = reflect.ValueOf(value)
		if err := checkType(items[i].Type(), 0); err != nil {
			return nil, err
		}
	}
	return encodeTuple(items)
}

// MustEncode is like Encode, but panics on an error. It suits a digest, whose values have been encoded before.
func MustEncode(values ...any) []byte {
	data, err := Encode(values...)
	if err != nil {
		panic(err)
	}
	return data
}

// EncodeCall returns the calldata of a function. Its signature has no names and no spaces: "transfer(address,uint256)".
// The arguments are not compared with the signature.
func EncodeCall(signature string, args ...any) ([]byte, error) {
	data, err := Encode(args...)
	if err != nil {
		return nil, err
	}
	hash := Topic(signature)
	return append(hash[:4], data...), nil
}

// Topic returns the first topic of an event, from a signature such as "Transfer(address,address,uint256)".
func Topic(signature string) [32]byte { return keccak.Sum([]byte(signature)) }

// Decode is the inverse of Encode. Each target is a pointer. Data may be hostile: a value outside its type's range is an
// error, and the result is never much larger than data. As in Solidity, bytes after the values are ignored.
func Decode(data []byte, targets ...any) error {
	items := make([]reflect.Value, len(targets))
	for i, target := range targets {
		pointer := reflect.ValueOf(target)
		if pointer.Kind() != reflect.Pointer || pointer.IsNil() {
			return fmt.Errorf("abi: target %d is not a pointer to a variable", i)
		}
		items[i] = pointer.Elem()
		if err := checkType(items[i].Type(), 0); err != nil {
			return err
		}
	}
	return (&decoder{budget: len(data)}).tuple(data, items)
}

const (
	wordBytes    = 32
	addressBytes = 20
	// maxDepth stops at recursive types, which the ABI does not have.
	maxDepth = 32
)

var (
	uint256Type = reflect.TypeFor[*big.Int]()
	int256Type  = reflect.TypeFor[Int256]()
)

func checkType(t reflect.Type, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("abi: %v is recursive or nested too deeply", t)
	}
	switch kind := t.Kind(); {
	case t == uint256Type, t == int256Type, kind == reflect.Bool, kind == reflect.String, isSigned(t), isUnsigned(t):
		return nil
	case kind == reflect.Slice, kind == reflect.Array && t.Len() > 0 && (!isBytes(t) || t.Len() <= wordBytes):
		return checkType(t.Elem(), depth+1)
	case kind == reflect.Struct && t.NumField() > 0:
		for i := range t.NumField() {
			field := t.Field(i)
			if !field.IsExported() {
				return fmt.Errorf("abi: field %s of %v is not exported", field.Name, t)
			}
			if err := checkType(field.Type, depth+1); err != nil {
				return err
			}
		}
		return nil
	}
	return fmt.Errorf("abi: %v has no Solidity type: use one of those that package abi lists", t)
}

func isSigned(t reflect.Type) bool   { return reflect.Int8 <= t.Kind() && t.Kind() <= reflect.Int64 }
func isUnsigned(t reflect.Type) bool { return reflect.Uint8 <= t.Kind() && t.Kind() <= reflect.Uint64 }

func isBytes(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() == reflect.Uint8
}

// staticBytes returns the size of a static type's encoding, and 0 for a dynamic type.
func staticBytes(t reflect.Type) int {
	switch kind := t.Kind(); {
	case kind == reflect.String, kind == reflect.Slice:
		return 0
	case kind == reflect.Array && !isBytes(t):
		return t.Len() * staticBytes(t.Elem())
	case kind == reflect.Struct:
		total := 0
		for i := range t.NumField() {
			size := staticBytes(t.Field(i).Type)
			if size == 0 {
				return 0
			}
			total += size
		}
		return total
	}
	return wordBytes
}

// headBytes returns the size that a value takes in its tuple: its encoding, or an offset.
func headBytes(t reflect.Type) int { return max(staticBytes(t), wordBytes) }

// members returns the fields of a struct, or the elements of a slice or array.
func members(value reflect.Value) []reflect.Value {
	var items []reflect.Value
	if value.Kind() == reflect.Struct {
		for i := range value.NumField() {
			items = append(items, value.Field(i))
		}
		return items
	}
	for i := range value.Len() {
		items = append(items, value.Index(i))
	}
	return items
}

// fixedPart returns the part of word that holds a byte array: an address is aligned right, bytesN left.
func fixedPart(word []byte, length int) []byte {
	if length == addressBytes {
		return word[wordBytes-addressBytes:]
	}
	return word[:length]
}

func padded(length int) int { return (length + wordBytes - 1) / wordBytes * wordBytes }

// modulus returns 2^256.
func modulus() *big.Int { return new(big.Int).Lsh(big.NewInt(1), 256) }

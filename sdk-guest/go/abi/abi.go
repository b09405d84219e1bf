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
// The tag sol gives a field another integer or bytesN type. In a slice or array, it applies to the innermost elements.
// A value outside that type's range is an error.
//
//	Fee    uint32     `sol:"uint24"`  // uint24
//	Deltas []*big.Int `sol:"int128"`  // int128[]
//	Votes  []uint8    `sol:"uint8"`   // uint8[], not bytes
//	Commit [20]byte   `sol:"bytes20"` // bytes20, not address
//
// eigenshift plugin build generates such structs from a contract. To read a JSON ABI at run time, use go-ethereum's
// accounts/abi; it makes each call slower, because every instance initializes it.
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
	items := make([]operand, len(values))
	for i, value := range values {
		if value == nil {
			return nil, fmt.Errorf("abi: value %d is nil", i)
		}
		items[i] = operand{Value: reflect.ValueOf(value)}
		if err := items[i].solType().check(0); err != nil {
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
	items := make([]operand, len(targets))
	for i, target := range targets {
		pointer := reflect.ValueOf(target)
		if pointer.Kind() != reflect.Pointer || pointer.IsNil() {
			return fmt.Errorf("abi: target %d is not a pointer to a variable", i)
		}
		items[i] = operand{Value: pointer.Elem()}
		if err := items[i].solType().check(0); err != nil {
			return err
		}
	}
	return (&decoder{budget: len(data)}).tuple(data, items)
}

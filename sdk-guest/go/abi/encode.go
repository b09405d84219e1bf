package abi

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"reflect"
)

func encodeTuple(items []reflect.Value) ([]byte, error) {
	size := 0
	for _, item := range items {
		size += headBytes(item.Type())
	}
	head := make([]byte, 0, size)
	var tail []byte
	for _, item := range items {
		data, err := encode(item)
		if err != nil {
			return nil, err
		}
		if staticBytes(item.Type()) > 0 {
			head = append(head, data...)
		} else {
			head = append(head, uintWord(uint64(size+len(tail)))...)
			tail = append(tail, data...)
		}
	}
	return append(head, tail...), nil
}

func encode(value reflect.Value) ([]byte, error) {
	switch t := value.Type(); {
	case t == uint256Type:
		return bigWord(value.Interface().(*big.Int), false)
	case t == int256Type:
		return bigWord(value.Interface().(Int256).Int, true)
	case isUnsigned(t):
		return uintWord(value.Uint()), nil
	case isSigned(t):
		return bigWord(big.NewInt(value.Int()), true)
	case t.Kind() == reflect.Bool:
		if value.Bool() {
			return uintWord(1), nil
		}
		return uintWord(0), nil
	case t.Kind() == reflect.String:
		return encodeBytes([]byte(value.String())), nil
	case t.Kind() == reflect.Slice && isBytes(t):
		return encodeBytes(value.Bytes()), nil
	case isBytes(t):
		word := make([]byte, wordBytes)
		part := fixedPart(word, t.Len())
		for i := range part {
			part[i] = byte(value.Index(i).Uint())
		}
		return word, nil
	case t.Kind() == reflect.Slice:
		data, err := encodeTuple(members(value))
		return append(uintWord(uint64(value.Len())), data...), err
	}
	return encodeTuple(members(value))
}

func encodeBytes(content []byte) []byte {
	data := append(uintWord(uint64(len(content))), make([]byte, padded(len(content)))...)
	copy(data[wordBytes:], content)
	return data
}

func uintWord(number uint64) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, wordBytes-8, wordBytes), number)
}

func bigWord(number *big.Int, signed bool) ([]byte, error) {
	switch {
	case number == nil:
		return nil, errors.New("abi: a *big.Int is nil")
	case !signed && (number.Sign() < 0 || number.BitLen() > 256):
		return nil, fmt.Errorf("abi: %v does not fit uint256", number)
	case signed && number.Sign() >= 0 && number.BitLen() > 255, number.Sign() < 0 && new(big.Int).Not(number).BitLen() > 255:
		return nil, fmt.Errorf("abi: %v does not fit int256", number)
	case number.Sign() < 0:
		number = new(big.Int).Add(number, modulus())
	}
	return number.FillBytes(make([]byte, wordBytes)), nil
}

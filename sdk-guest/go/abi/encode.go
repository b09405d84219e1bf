package abi

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"reflect"
)

func encodeTuple(items []operand) ([]byte, error) {
	size := 0
	for _, item := range items {
		size += item.solType().headBytes()
	}
	head := make([]byte, 0, size)
	var tail []byte
	for _, item := range items {
		data, err := encode(item)
		if err != nil {
			return nil, err
		}
		if item.solType().staticBytes() > 0 {
			head = append(head, data...)
		} else {
			head = append(head, uintWord(uint64(size+len(tail)))...)
			tail = append(tail, data...)
		}
	}
	return append(head, tail...), nil
}

func encode(value operand) ([]byte, error) {
	switch t := value.solType(); {
	case t.Type == bigType:
		return integerWord(value.Interface().(*big.Int), t)
	case t.Type == int256Type:
		return integerWord(value.Interface().(Int256).Int, t)
	case t.isGoUint():
		return integerWord(new(big.Int).SetUint64(value.Uint()), t)
	case t.isGoInt():
		return integerWord(big.NewInt(value.Int()), t)
	case t.Kind() == reflect.Bool:
		if value.Bool() {
			return uintWord(1), nil
		}
		return uintWord(0), nil
	case t.Kind() == reflect.String:
		return encodeBytes([]byte(value.String())), nil
	case t.Kind() == reflect.Slice && t.isBytes():
		return encodeBytes(value.Bytes()), nil
	case t.isBytes():
		word := make([]byte, wordBytes)
		part := t.fixedPart(word)
		for i := range part {
			part[i] = byte(value.Index(i).Uint())
		}
		return word, nil
	case t.Kind() == reflect.Slice:
		data, err := encodeTuple(value.members())
		return append(uintWord(uint64(value.Len())), data...), err
	}
	return encodeTuple(value.members())
}

func encodeBytes(content []byte) []byte {
	data := append(uintWord(uint64(len(content))), make([]byte, padded(len(content)))...)
	copy(data[wordBytes:], content)
	return data
}

func uintWord(number uint64) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, wordBytes-8, wordBytes), number)
}

func integerWord(number *big.Int, t solType) ([]byte, error) {
	if number == nil {
		return nil, errors.New("abi: a *big.Int is nil")
	}
	name := "uint"
	fits := number.Sign() >= 0 && number.BitLen() <= t.bits()
	if t.isSigned() {
		name = "int"
		fits = number.BitLen() < t.bits() || number.Sign() < 0 && new(big.Int).Not(number).BitLen() < t.bits()
	}
	if !fits {
		return nil, fmt.Errorf("abi: %v does not fit %s%d", number, name, t.bits())
	}
	if number.Sign() < 0 {
		number = new(big.Int).Add(number, modulus())
	}
	return number.FillBytes(make([]byte, wordBytes)), nil
}

func padded(length int) int { return (length + wordBytes - 1) / wordBytes * wordBytes }

// modulus returns 2^256.
func modulus() *big.Int { return new(big.Int).Lsh(big.NewInt(1), 256) }

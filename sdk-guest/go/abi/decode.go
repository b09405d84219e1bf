package abi

import (
	"bytes"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"unicode/utf8"
)

var errShort = errors.New("abi: the data is too short for its types")

// A decoder reads no more bytes in total than its budget. Otherwise many offsets could point at one large value, and a
// small input could fill the memory.
type decoder struct {
	budget  int
	isLossy bool // Accepts missing padding, and replaces invalid UTF-8.
}

func (d *decoder) take(data []byte, length int) ([]byte, error) {
	if length > len(data) || length > d.budget {
		return nil, errShort
	}
	d.budget -= length
	return data[:length], nil
}

// size reads an offset or a length, which cannot exceed the data.
func (d *decoder) size(data []byte, limit int) (int, error) {
	word, err := d.take(data, wordBytes)
	if err != nil {
		return 0, err
	}
	number := new(big.Int).SetBytes(word)
	if !number.IsInt64() || number.Int64() > int64(limit) {
		return 0, errShort
	}
	return int(number.Int64()), nil
}

func (d *decoder) tuple(data []byte, items []operand) error {
	head := data
	for _, item := range items {
		size := item.solType().headBytes()
		if size > len(head) {
			return errShort
		}
		content := head
		if item.solType().staticBytes() == 0 {
			offset, err := d.size(head, len(data))
			if err != nil {
				return err
			}
			content = data[offset:]
		}
		if err := d.value(content, item); err != nil {
			return err
		}
		head = head[size:]
	}
	return nil
}

func (d *decoder) value(data []byte, target operand) error {
	switch t := target.solType(); {
	case t.Kind() == reflect.String, t.Kind() == reflect.Slice && t.isBytes():
		return d.bytes(data, target)
	case t.Kind() == reflect.Slice:
		length, err := d.size(data, min(len(data), d.budget)/t.element().headBytes())
		if err != nil {
			return err
		}
		target.Set(reflect.MakeSlice(t.Type, length, length))
		return d.tuple(data[wordBytes:], target.members())
	case t.Kind() == reflect.Struct && t.Type != int256Type, t.Kind() == reflect.Array && !t.isBytes():
		return d.tuple(data, target.members())
	}
	word, err := d.take(data, wordBytes)
	if err != nil {
		return err
	}
	setWord(word, target)
	// A value that was truncated to fit the target has another encoding.
	if again, err := encode(target); err != nil || !bytes.Equal(again, word) {
		return fmt.Errorf("abi: 0x%x does not fit %v", word, target.solType())
	}
	return nil
}

func (d *decoder) bytes(data []byte, target operand) error {
	length, err := d.size(data, len(data))
	if err != nil {
		return err
	}
	needed := padded(length)
	if d.isLossy {
		d.budget -= needed - length
		needed = length
	}
	content, err := d.take(data[wordBytes:], needed)
	switch {
	case err != nil:
		return err
	case target.Kind() == reflect.Slice:
		target.SetBytes(bytes.Clone(content[:length]))
	case utf8.Valid(content[:length]):
		target.SetString(string(content[:length]))
	case d.isLossy:
		target.SetString(replaceInvalid(content))
	default:
		return errors.New("abi: a string is not UTF-8")
	}
	return nil
}

func setWord(word []byte, target operand) {
	number := new(big.Int).SetBytes(word)
	t := target.solType()
	if t.isSigned() && number.Bit(255) == 1 {
		number.Sub(number, modulus())
	}
	switch {
	case t.Type == bigType:
		target.Set(reflect.ValueOf(number))
	case t.Type == int256Type:
		target.Set(reflect.ValueOf(Int256{number}))
	case t.isGoUint():
		target.SetUint(number.Uint64())
	case t.isGoInt():
		target.SetInt(number.Int64())
	case t.Kind() == reflect.Bool:
		target.SetBool(number.Sign() != 0)
	default:
		copy(target.Bytes(), t.fixedPart(word))
	}
}

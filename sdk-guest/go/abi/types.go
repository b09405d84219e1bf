package abi

import (
	"cmp"
	"fmt"
	"math/big"
	"reflect"
	"strconv"
	"strings"
)

const (
	wordBytes    = 32
	addressBytes = 20
	// maxDepth stops at recursive types, which the ABI does not have.
	maxDepth = 32
)

var (
	bigType    = reflect.TypeFor[*big.Int]()
	int256Type = reflect.TypeFor[Int256]()
)

// solType is a Solidity type: a Go type, and the tag sol of the nearest field around it.
type solType struct {
	reflect.Type
	tag string
}

func (t solType) String() string { return cmp.Or(t.tag, t.Type.String()) }

func (t solType) element() solType { return solType{t.Elem(), t.tag} }

func (t solType) field(i int) solType {
	field := t.Field(i)
	return solType{field.Type, field.Tag.Get("sol")}
}

func (t solType) check(depth int) error {
	switch kind := t.Kind(); {
	case depth > maxDepth:
		return fmt.Errorf("abi: %v is recursive or nested too deeply", t.Type)
	case !t.isBytes() && (kind == reflect.Slice || kind == reflect.Array && t.Len() > 0):
		return t.element().check(depth + 1)
	case t.tag != "" && !t.holdsTag():
		return fmt.Errorf("abi: %v cannot have the tag sol:%q: name an integer or bytesN that it holds", t.Type, t.tag)
	case t.isBig(), t.isGoInt(), t.isGoUint(), kind == reflect.Bool, kind == reflect.String:
		return nil
	case t.isBytes() && (kind == reflect.Slice || 0 < t.Len() && t.Len() <= wordBytes):
		return nil
	case kind == reflect.Struct && t.NumField() > 0:
		for i := range t.NumField() {
			if field := t.Field(i); !field.IsExported() {
				return fmt.Errorf("abi: field %s of %v is not exported", field.Name, t.Type)
			}
			if err := t.field(i).check(depth + 1); err != nil {
				return err
			}
		}
		return nil
	}
	return fmt.Errorf("abi: %v has no Solidity type: use one of those that package abi lists", t.Type)
}

// holdsTag reports whether the Go type can hold every value of the tag's type.
func (t solType) holdsTag() bool {
	if t.isBytes() {
		return t.Kind() == reflect.Array && t.tag == "bytes"+strconv.Itoa(t.Len())
	}
	bits := t.bits()
	name := "uint"
	if t.isSigned() {
		name = "int"
	}
	isWideEnough := t.isBig() && bits <= 256 || (t.isGoInt() || t.isGoUint()) && bits <= t.Bits()
	return isWideEnough && bits > 0 && bits%8 == 0 && t.tag == name+strconv.Itoa(bits)
}

func (t solType) isBig() bool    { return t.Type == bigType || t.Type == int256Type }
func (t solType) isGoInt() bool  { return reflect.Int8 <= t.Kind() && t.Kind() <= reflect.Int64 }
func (t solType) isGoUint() bool { return reflect.Uint8 <= t.Kind() && t.Kind() <= reflect.Uint64 }

func (t solType) isSigned() bool {
	return t.isGoInt() || t.Type == int256Type || t.Type == bigType && strings.HasPrefix(t.tag, "int")
}

// bits returns the width that limits an integer beyond its Go type, and 0 for an invalid tag.
func (t solType) bits() int {
	if t.tag == "" {
		return 256
	}
	_, digits, _ := strings.Cut(t.tag, "int")
	bits, _ := strconv.Atoi(digits)
	return bits
}

// isBytes reports whether the type is bytes, bytesN or address.
func (t solType) isBytes() bool {
	isList := t.Kind() == reflect.Slice || t.Kind() == reflect.Array
	return isList && t.Elem().Kind() == reflect.Uint8 && t.tag != "uint8"
}

// staticBytes returns the size of a static type's encoding, and 0 for a dynamic type.
func (t solType) staticBytes() int {
	switch kind := t.Kind(); {
	case kind == reflect.String, kind == reflect.Slice:
		return 0
	case kind == reflect.Array && !t.isBytes():
		return t.Len() * t.element().staticBytes()
	case kind == reflect.Struct:
		total := 0
		for i := range t.NumField() {
			size := t.field(i).staticBytes()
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
func (t solType) headBytes() int { return max(t.staticBytes(), wordBytes) }

// fixedPart returns the part of word that holds a byte array: an address is aligned right, bytesN left.
func (t solType) fixedPart(word []byte) []byte {
	if t.Len() == addressBytes && t.tag == "" {
		return word[wordBytes-addressBytes:]
	}
	return word[:t.Len()]
}

// operand is a value of a solType.
type operand struct {
	reflect.Value
	tag string
}

func (o operand) solType() solType { return solType{o.Type(), o.tag} }

// members returns the fields of a struct, or the elements of a slice or array.
func (o operand) members() []operand {
	var items []operand
	if o.Kind() == reflect.Struct {
		for i := range o.NumField() {
			items = append(items, operand{o.Field(i), o.solType().field(i).tag})
		}
		return items
	}
	for i := range o.Len() {
		items = append(items, operand{o.Index(i), o.tag})
	}
	return items
}

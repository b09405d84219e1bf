package abi

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"
)

// maxExpansion limits the values' canonical encoding to this multiple of an event's data. Missing padding stays below it.
const maxExpansion = 2

// Log is an avs.Log, which this package cannot import.
type Log interface {
	Raw() (topics [][32]byte, data []byte)
}

// Event decodes logs into the struct T, by the same rules as the SDKs of the other languages.
type Event[T any] struct {
	Topic   [32]byte // The hash of the signature.
	indexed []int    // Positions of fields in T.
	data    []int
}

// MustEvent declares an event whose parameters are the fields of T. It panics if they have no Solidity types.
//
//	var named = abi.MustEvent[struct {
//		Owner avs.Address `event:"indexed"`
//		Name  avs.Hash    `event:"indexed string"` // A log has only the hash of an indexed string, bytes, array or struct.
//		Price *big.Int    `sol:"uint128"`
//	}]("Named")
func MustEvent[T any](name string) Event[T] {
	var event Event[T]
	fields := solType{Type: reflect.TypeFor[T]()}
	if fields.NumField() > 0 {
		if err := fields.check(0); err != nil {
			panic(err)
		}
	}
	names := make([]string, fields.NumField())
	for i := range names {
		names[i] = fields.field(i).canonical()
		tag := fields.Field(i).Tag.Get("event")
		hashed, isHashed := strings.CutPrefix(tag, "indexed ")
		switch {
		case tag == "":
			event.data = append(event.data, i)
			continue
		case isHashed && names[i] == "bytes32":
			names[i] = hashed
		case tag != "indexed" || fields.field(i).staticBytes() == 0 || strings.ContainsAny(names[i], "(["):
			const fix = `use event:"indexed" for a value of one word, or event:"indexed TYPE" on an avs.Hash`
			panic(fmt.Errorf("abi: invalid tag on field %s of %s: %s", fields.Field(i).Name, name, fix))
		}
		event.indexed = append(event.indexed, i)
	}
	event.Topic = Topic(name + "(" + strings.Join(names, ",") + ")")
	return event
}

// Decode returns the event's fields, or false if the log is another event or is malformed. Invalid UTF-8 becomes U+FFFD.
// Time and memory are linear in the log's size.
func (e Event[T]) Decode(log Log) (T, bool) {
	var fields, zero T
	topics, data := log.Raw()
	// ERC-20 and ERC-721 give Transfer the same signature, and differ in the number of topics.
	if len(topics) != 1+len(e.indexed) || topics[0] != e.Topic {
		return zero, false
	}
	members := operand{Value: reflect.ValueOf(&fields).Elem()}.members()
	for i, field := range e.indexed {
		if (&decoder{budget: wordBytes}).value(topics[1+i][:], members[field]) != nil {
			return zero, false
		}
	}
	items := make([]operand, len(e.data))
	for i, field := range e.data {
		items[i] = members[field]
	}
	if (&decoder{budget: maxExpansion * len(data), isLossy: true}).tuple(data, items) != nil {
		return zero, false
	}
	return fields, true
}

// canonical returns the type's name in a signature.
func (t solType) canonical() string {
	switch kind := t.Kind(); {
	case kind == reflect.Slice && !t.isBytes():
		return t.element().canonical() + "[]"
	case kind == reflect.Array && !t.isBytes():
		return t.element().canonical() + "[" + strconv.Itoa(t.Len()) + "]"
	case t.tag != "":
		return t.tag
	case t.Type == bigType:
		return "uint256"
	case t.Type == int256Type:
		return "int256"
	case kind == reflect.Slice:
		return "bytes"
	case kind == reflect.Array && t.Len() == addressBytes:
		return "address"
	case kind == reflect.Array:
		return "bytes" + strconv.Itoa(t.Len())
	case kind == reflect.Struct:
		names := make([]string, t.NumField())
		for i := range names {
			names[i] = t.field(i).canonical()
		}
		return "(" + strings.Join(names, ",") + ")"
	}
	return t.Kind().String()
}

// replaceInvalid writes one U+FFFD for each maximal subpart of an invalid sequence, as Unicode recommends and the other
// languages do. A range loop would write one for each byte, and strings.ToValidUTF8 one for each run.
func replaceInvalid(content []byte) string {
	var text strings.Builder
	for len(content) > 0 {
		char, size := utf8.DecodeRune(content)
		for size < len(content) && !utf8.FullRune(content[:size+1]) {
			size++
		}
		text.WriteRune(char)
		content = content[size:]
	}
	return text.String()
}

package abi_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"math/big"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
)

// fromNotation reads the notation of the table.
func fromNotation(t *testing.T, items string) []byte {
	digits := ""
	for _, item := range strings.Fields(items) {
		switch item[0] {
		case '=':
			digits += item[1:]
		case '<':
			digits += item[1:] + strings.Repeat("0", 65-len(item))
		default:
			digits += strings.Repeat("0", 64-len(item)) + item
		}
	}
	data, err := hex.DecodeString(digits)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func encodedFields[T any](name string) func(avs.Log) ([]byte, bool) {
	event := abi.MustEvent[T](name)
	return func(log avs.Log) ([]byte, bool) {
		fields, ok := event.Decode(log)
		if !ok {
			return nil, false
		}
		var values []any
		for i := range reflect.TypeFor[T]().NumField() {
			values = append(values, reflect.ValueOf(fields).Field(i).Interface())
		}
		return abi.MustEncode(values...), true
	}
}

var events = map[string]func(avs.Log) ([]byte, bool){
	"erc20": encodedFields[struct {
		From, To avs.Address `event:"indexed"`
		Value    *big.Int
	}]("Transfer"),
	"erc721": encodedFields[struct {
		From, To avs.Address `event:"indexed"`
		ID       *big.Int    `event:"indexed"`
	}]("Transfer"),
	"ping": encodedFields[struct{}]("Ping"),
	"memo": encodedFields[struct {
		From   avs.Address `event:"indexed"`
		Text   string
		Amount uint64
	}]("Memo"),
	"words": encodedFields[struct {
		Tick   int32 `event:"indexed" sol:"int24"`
		Flag   bool
		Tag    [4]byte
		Amount *big.Int `sol:"uint128"`
	}]("Words"),
	"batch": encodedFields[struct {
		Name  avs.Hash `event:"indexed string"`
		Items []struct {
			Name  string
			Count uint16
		}
		Blobs [2][]byte
	}]("Batch"),
	"grid": encodedFields[struct{ Rows [][][2]uint16 }]("Grid"),
}

func TestEventsDecodeAsInTheOtherLanguages(t *testing.T) {
	var table struct {
		Cases []struct {
			Name, Event, Signature, Topics, Data string
			Fields                               *string
		}
	}
	file, err := os.ReadFile("../../testdata/events.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(file, &table); err != nil || len(table.Cases) == 0 {
		t.Fatal("no cases:", err)
	}
	for _, c := range table.Cases {
		log := avs.Log{Data: fromNotation(t, c.Data)}
		if c.Signature != "" {
			log.Topics = append(log.Topics, abi.Topic(c.Signature))
		}
		for topic := range slices.Chunk(fromNotation(t, c.Topics), 32) {
			log.Topics = append(log.Topics, avs.Hash(topic))
		}
		got, ok := events[c.Event](log)
		if ok != (c.Fields != nil) || ok && !bytes.Equal(got, fromNotation(t, *c.Fields)) {
			t.Errorf("%s: got %x, %v", c.Name, got, ok)
		}
	}
}

func TestAnIndexedStringMustBeDeclaredAsItsHash(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	abi.MustEvent[struct {
		Name string `event:"indexed"`
	}]("Named")
}

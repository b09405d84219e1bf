package sharedstate

import (
	"bytes"
	"errors"
	"fmt"

	"eigenshift/abi"
)

// ErrFull means that [Map.Set] would exceed the map's capacity. The map has not changed, so step may skip the event or
// remove entries. If it returns the error, steps stop at this event.
var ErrFull = errors.New("the shared state is full: raise `bytes` under [state] in avs.toml, or remove entries")

var errSize = errors.New("a key of the shared state may have 256 bytes, and a value 16,384: store less, or a hash")

const maxPageEntries = 1000

// store has the functions of eigenshift:state/store. To remove a key, set it to nil.
type store interface {
	get(key []byte) (value []byte, ok bool, err error)
	set(key, value []byte) error
	scan(start []byte, limit uint32) ([]entry, error)
}

type entry struct{ Key, Value []byte }

// Map is the shared state. It stores Solidity's abi.encode(key) and abi.encode(value); package abi lists the types.
// Values are copies: call Set after changing one. A Map is not safe for concurrent use.
type Map[K, V any] struct {
	store store
	// highestWrite is the highest key that has changed since ForEach last called visit.
	highestWrite string
}

// Get returns the value of key, and whether it has one. A stored value that is not a V is an error.
func (m *Map[K, V]) Get(key K) (value V, ok bool, err error) {
	encodedKey, err := abi.Encode(key)
	if err != nil {
		return value, false, fmt.Errorf("encoding a key of the shared state: %w", err)
	}
	data, ok, err := m.store.get(encodedKey)
	if ok {
		err = decode(encodedKey, data, &value)
	}
	return value, ok, err
}

// Set stores a value. It returns [ErrFull] if the map cannot grow.
func (m *Map[K, V]) Set(key K, value V) error {
	data, err := abi.Encode(value)
	if err != nil {
		return fmt.Errorf("encoding a value of the shared state: %w", err)
	}
	return m.write(key, data)
}

// Delete removes the value of key, if it has one.
func (m *Map[K, V]) Delete(key K) error { return m.write(key, nil) }

func (m *Map[K, V]) write(key K, data []byte) error {
	encodedKey, err := abi.Encode(key)
	if err != nil {
		return fmt.Errorf("encoding a key of the shared state: %w", err)
	}
	m.highestWrite = max(m.highestWrite, string(encodedKey))
	return m.store.set(encodedKey, data)
}

// ForEach calls visit for each entry, in the bytewise order of the encoded keys, and stops at the first error. visit
// may change the map: each call gets the entry that follows the previous key at that time.
func (m *Map[K, V]) ForEach(visit func(K, V) error) error {
	// An enclosing ForEach must learn of all writes during its own visit.
	highest := m.highestWrite
	defer func() { m.highestWrite = max(m.highestWrite, highest) }()

	var start []byte
	for limit := uint32(maxPageEntries); ; limit = min(2*limit, maxPageEntries) {
		page, err := m.store.scan(start, limit)
		if err != nil || len(page) == 0 {
			return err
		}
		for _, next := range page {
			var key K
			var value V
			if err := errors.Join(decode(next.Key, next.Key, &key), decode(next.Key, next.Value, &value)); err != nil {
				return err
			}
			m.highestWrite = ""
			if err := visit(key, value); err != nil {
				return err
			}
			highest = max(highest, m.highestWrite)
			start = append(append(start[:0], next.Key...), 0)
			if m.highestWrite > string(next.Key) {
				// The rest of the page may be stale. Small pages keep it cheap if every visit writes ahead.
				limit = 1
				break
			}
		}
	}
}

// decode accepts only the canonical encoding. abi.Decode alone would read the first fields of a larger struct, and the
// next Set would drop the others.
func decode[T any](key, data []byte, target *T) error {
	err := abi.Decode(data, target)
	if err == nil && !bytes.Equal(abi.MustEncode(*target), data) {
		err = errors.New("the encoding is not canonical")
	}
	if err != nil {
		const fix = "use the types that wrote it, or reset the state"
		return fmt.Errorf("decoding the shared state's entry 0x%x as %T: %w; %s", key, *target, err, fix)
	}
	return nil
}

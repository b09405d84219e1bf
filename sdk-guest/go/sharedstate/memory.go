package sharedstate

import (
	"bytes"
	"slices"
)

// The host's limits.
const (
	maxKeyBytes   = 256
	maxValueBytes = 16 << 10
)

// InMemory returns an empty map for tests. It needs no host. Beyond maxEntries, Set returns [ErrFull].
func InMemory[K, V any](maxEntries int) *Map[K, V] {
	return &Map[K, V]{store: &memoryStore{maxEntries: maxEntries}}
}

type memoryStore struct {
	entries    []entry // Sorted by key.
	maxEntries int
}

func (s *memoryStore) find(key []byte) (int, bool) {
	return slices.BinarySearchFunc(s.entries, key, func(e entry, key []byte) int { return bytes.Compare(e.Key, key) })
}

func (s *memoryStore) get(key []byte) ([]byte, bool, error) {
	if len(key) > maxKeyBytes {
		return nil, false, errSize
	}
	if i, ok := s.find(key); ok {
		return s.entries[i].Value, true, nil
	}
	return nil, false, nil
}

func (s *memoryStore) set(key, value []byte) error {
	switch i, ok := s.find(key); {
	case len(key) > maxKeyBytes || len(value) > maxValueBytes:
		return errSize
	case value == nil:
		if ok {
			s.entries = slices.Delete(s.entries, i, i+1)
		}
	case ok:
		s.entries[i].Value = value
	case len(s.entries) >= s.maxEntries:
		return ErrFull
	default:
		s.entries = slices.Insert(s.entries, i, entry{key, value})
	}
	return nil
}

func (s *memoryStore) scan(start []byte, limit uint32) ([]entry, error) {
	i, _ := s.find(start)
	return slices.Clone(s.entries[i:min(i+int(limit), len(s.entries))]), nil
}

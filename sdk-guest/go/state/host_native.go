//go:build !wasip1

package state

import (
	"bytes"
	"errors"
	"strconv"

	"eigenshift/internal/fake"
)

func withStore(use func(store map[string][]byte) error) error {
	host, err := fake.Current()
	if err == nil {
		host.State(func(store map[string][]byte) { err = use(store) })
	}
	return err
}

func get(key string) (value []byte, ok bool, err error) {
	err = withStore(func(store map[string][]byte) error {
		value, ok = store[key]
		return nil
	})
	return bytes.Clone(value), ok, err
}

func set(key string, value []byte) error {
	return withStore(func(store map[string][]byte) error {
		store[key] = bytes.Clone(value)
		return nil
	})
}

func remove(key string) error {
	return withStore(func(store map[string][]byte) error {
		delete(store, key)
		return nil
	})
}

func increment(key string, by int64) (sum int64, err error) {
	err = withStore(func(store map[string][]byte) error {
		var old int64
		if value, ok := store[key]; ok {
			var err error
			if old, err = strconv.ParseInt(string(value), 10, 64); err != nil {
				return errors.New(importName + ": the value is not a counter")
			}
		}
		if (old+by < old) != (by < 0) {
			return errors.New(importName + ": the counter overflows")
		}
		sum = old + by
		store[key] = strconv.AppendInt(nil, sum, 10)
		return nil
	})
	return sum, err
}

// Package state keeps values between calls. List keyvalue in the imports of avs.toml. Only Respond and Observe may use
// it.
//
// Each operator has its own store, so stores differ between operators. Use it for caches and counters, and not for
// values that operators must agree on.
package state

import "eigenshift/internal/fault"

const importName = "keyvalue"

// Get returns the value of key, and whether it has one.
func Get(key string) (value []byte, ok bool, err error) {
	if err := fault.Key(importName, key); err != nil {
		return nil, false, err
	}
	return get(key)
}

// Set stores a value.
func Set(key string, value []byte) error {
	if err := fault.Key(importName, key); err != nil {
		return err
	}
	return set(key, value)
}

// Delete removes the value of key, if it has one.
func Delete(key string) error {
	if err := fault.Key(importName, key); err != nil {
		return err
	}
	return remove(key)
}

// Increment adds to a counter atomically, and returns the sum. A key without a value counts as 0.
func Increment(key string, by int64) (int64, error) {
	if err := fault.Key(importName, key); err != nil {
		return 0, err
	}
	return increment(key, by)
}

package state

import (
	"errors"

	"eigenshift/internal/fault"
	"eigenshift/internal/wit"
	atomics "eigenshift/internal/wit/wasi_keyvalue_atomics"
	host "eigenshift/internal/wit/wasi_keyvalue_store"
)

func get(key string) ([]byte, bool, error) {
	found, err := withBucket(func(bucket *host.Bucket) wit.Result[wit.Option[[]byte], host.Error] { return bucket.Get(key) })
	value, ok := found.Get()
	return value, ok, err
}

func set(key string, value []byte) error {
	_, err := withBucket(func(bucket *host.Bucket) wit.Result[wit.Unit, host.Error] { return bucket.Set(key, value) })
	return err
}

func remove(key string) error {
	_, err := withBucket(func(bucket *host.Bucket) wit.Result[wit.Unit, host.Error] { return bucket.Delete(key) })
	return err
}

func increment(key string, by int64) (int64, error) {
	return withBucket(func(bucket *host.Bucket) wit.Result[int64, host.Error] { return atomics.Increment(bucket, key, by) })
}

func withBucket[T any](use func(*host.Bucket) wit.Result[T, host.Error]) (value T, err error) {
	opened := host.Open("")
	if opened.IsErr() {
		return value, toError(opened.Err())
	}
	defer opened.Ok().Drop()
	result := use(opened.Ok())
	if result.IsErr() {
		return value, toError(result.Err())
	}
	return result.Ok(), nil
}

func toError(failure host.Error) error {
	switch failure.Tag() {
	case host.Error_AccessDenied:
		return fault.Denied(importName)
	case host.Error_NoSuchStore:
		return errors.New(importName + ": there is no store")
	}
	return errors.New(importName + ": " + failure.Other())
}

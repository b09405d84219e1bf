package sharedstate

import (
	"errors"

	"eigenshift/internal/cabi"
	"eigenshift/internal/convert"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_types"
	host "eigenshift/internal/wit/eigenshift_state_store"
)

// The generated bindings call the functions whose names start with export.

func exportStep(events []wire.EventLog) wit.Result[wit.Unit, wire.TaskError] {
	return fold(events, hostStore{})
}

type hostStore struct{}

func (hostStore) get(key []byte) ([]byte, bool, error) {
	found, err := call(func() wit.Result[wit.Option[[]byte], host.StoreError] { return host.Get(key) })
	value, ok := found.Get()
	return value, ok, err
}

func (hostStore) set(key, value []byte) error {
	optional := wit.None[[]byte]()
	if value != nil {
		optional = wit.Some(value)
	}
	_, err := call(func() wit.Result[wit.Unit, host.StoreError] { return host.Set(key, optional) })
	return err
}

func (hostStore) scan(start []byte, limit uint32) ([]entry, error) {
	page, err := call(func() wit.Result[[]host.Entry, host.StoreError] { return host.Scan(start, limit) })
	return convert.Each(page, func(found host.Entry) entry { return entry(found) }), err
}

func call[T any](binding func() wit.Result[T, host.StoreError]) (none T, _ error) {
	switch result := cabi.Scoped(binding); {
	case !result.IsErr():
		return result.Ok(), nil
	case result.Err() == host.StoreError_Full:
		return none, ErrFull
	case result.Err() == host.StoreError_Invalid:
		return none, errSize
	}
	return none, errors.New("state: not allowed here: list it in the imports of avs.toml, and use it only in step")
}

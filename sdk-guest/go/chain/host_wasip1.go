package chain

import (
	"errors"
	"fmt"

	"eigenshift/avs"
	"eigenshift/internal/convert"
	"eigenshift/internal/wit"
	host "eigenshift/internal/wit/eigenshift_avs_chain"
)

func call(to avs.Address, data []byte, block *uint64) ([]byte, error) {
	return unwrap(host.Call(to[:], data, wit.Optional(block)))
}

func logs(address avs.Address, topics0 []avs.Hash, start, end uint64) ([]avs.Log, error) {
	found, err := unwrap(host.Logs(address[:], convert.Topics(topics0), start, end))
	if err != nil {
		return nil, err
	}
	return convert.Each(found, convert.Log), nil
}

func header(block *uint64) (Header, error) {
	found, err := unwrap(host.Header(wit.Optional(block)))
	if err != nil {
		return Header{}, err
	}
	return Header{convert.Block(found.Block), convert.Time(found.Timestamp)}, nil
}

func unwrap[T any](result wit.Result[T, host.ChainError]) (T, error) {
	if result.IsErr() {
		return result.Ok(), toError(result.Err())
	}
	return result.Ok(), nil
}

func toError(failure host.ChainError) error {
	switch failure.Tag() {
	case host.ChainError_AccessDenied:
		return errors.New("chain reads are not allowed here: list `chain` in the imports of avs.toml, and read in another callback")
	case host.ChainError_Reverted:
		return &RevertError{failure.Reverted()}
	case host.ChainError_UnknownBlock:
		return ErrUnknownBlock
	case host.ChainError_InvalidArgument:
		return errors.New("invalid argument: " + failure.InvalidArgument())
	case host.ChainError_Unavailable:
		return fmt.Errorf("%w: %s", ErrUnavailable, failure.Unavailable())
	}
	return errors.New(failure.Other())
}

package chainerr

import (
	"errors"
	"fmt"

	"eigenshift/internal/wit"
	host "eigenshift/internal/wit/eigenshift_avs_chain"
)

// Unwrap converts the result of a read. If the host refuses the read, denied makes the error.
func Unwrap[T any](result wit.Result[T, host.ChainError], denied func() error) (T, error) {
	if result.IsErr() {
		return result.Ok(), toError(result.Err(), denied)
	}
	return result.Ok(), nil
}

func toError(failure host.ChainError, denied func() error) error {
	switch failure.Tag() {
	case host.ChainError_AccessDenied:
		return denied()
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

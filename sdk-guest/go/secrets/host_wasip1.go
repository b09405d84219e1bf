package secrets

import (
	"errors"

	"eigenshift/internal/fault"
	host "eigenshift/internal/wit/eigenshift_secrets_store"
)

func get(name string) (string, error) {
	opened := host.Open(name)
	if opened.IsErr() {
		return "", toError(opened.Err())
	}
	defer opened.Ok().Drop()
	revealed := opened.Ok().Reveal()
	if revealed.IsErr() {
		return "", toError(revealed.Err())
	}
	return string(revealed.Ok()), nil
}

func toError(failure host.SecretError) error {
	switch failure.Tag() {
	case host.SecretError_AccessDenied:
		return fault.Denied("secrets")
	case host.SecretError_NoSuchSecret:
		return errUnknown
	}
	return errors.New("secrets: " + failure.Other())
}

// Package codec encodes requests, responses and observations. Package avs documents the encoding.
package codec

import (
	"bytes"
	"encoding"
	"errors"
	"fmt"

	"eigenshift/abi"
	"eigenshift/internal/fault"
)

// ErrNonCanonical means that bytes can be decoded, but their value has another encoding.
var ErrNonCanonical = errors.New("not in its canonical encoding")

type custom interface {
	encoding.BinaryMarshaler
	encoding.BinaryUnmarshaler
}

// customOf returns nil for a type that is encoded in the ABI.
func customOf[T any](pointer *T) (custom, error) {
	switch methods := any(pointer).(type) {
	case custom:
		return methods, nil
	case encoding.BinaryMarshaler, encoding.BinaryUnmarshaler:
		return nil, fmt.Errorf("%T needs both MarshalBinary and UnmarshalBinary, or neither", *pointer)
	}
	return nil, nil
}

// Encode returns the canonical encoding.
func Encode[T any](value T) ([]byte, error) {
	methods, err := customOf(&value)
	switch {
	case err != nil:
		return nil, err
	case methods != nil:
		return methods.MarshalBinary()
	}
	return abi.Encode(value)
}

// Decode may accept more than the canonical encoding.
func Decode[T any](data []byte) (T, error) {
	var value T
	methods, err := customOf(&value)
	if methods != nil {
		err = methods.UnmarshalBinary(data)
	} else if err == nil {
		err = abi.Decode(data, &value)
	}
	return value, err
}

// DecodeCanonical accepts only the canonical encoding. Its error completes the sentence "the response is".
func DecodeCanonical[T any](data []byte) (T, error) {
	value, err := Decode[T](data)
	if err != nil {
		return value, fmt.Errorf("not decodable: %w", err)
	}
	if again, err := Encode(value); err != nil || !bytes.Equal(again, data) {
		return value, ErrNonCanonical
	}
	return value, nil
}

// DecodeRequest blames the task for an error.
func DecodeRequest[T any](data []byte) (T, error) {
	request, err := Decode[T](data)
	if err != nil {
		err = fmt.Errorf("%w: the request is not decodable: %v", fault.ErrInvalidTask, err)
	}
	return request, err
}

// EncodeResponses encodes each response.
func EncodeResponses[T any](responses []T) ([][]byte, error) {
	payloads := make([][]byte, len(responses))
	for i, response := range responses {
		var err error
		if payloads[i], err = Encode(response); err != nil {
			return nil, fmt.Errorf("encoding response %d: %w", i, err)
		}
	}
	return payloads, nil
}

package avs

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"eigenshift/internal/codec"
)

const maxKeyBytes = 64

// Signable is a response with all that the host needs to sign and send it.
type Signable[Resp any] struct {
	Key       []byte
	Response  Resp
	Payload   []byte // The encoded response.
	Digest    Hash
	Extension []byte
}

// Prepare does what an operator does with its own encoded responses before it signs them. The SDK calls it; a plugin
// needs it only in tests.
func Prepare[Req, Resp any](plugin Plugin[Req, Resp], task Task[Req], payloads [][]byte) ([]Signable[Resp], error) {
	signables := make([]Signable[Resp], 0, len(payloads))
	for _, payload := range payloads {
		response, err := codec.DecodeCanonical[Resp](payload)
		if err != nil {
			return nil, fmt.Errorf("the operator's own response is %w", err)
		}
		key := plugin.Key(task, response)
		if len(key) == 0 || len(key) > maxKeyBytes {
			return nil, fmt.Errorf("a response's key has %d bytes: expected 1 to %d", len(key), maxKeyBytes)
		}
		if slices.ContainsFunc(signables, func(earlier Signable[Resp]) bool { return bytes.Equal(earlier.Key, key) }) {
			return nil, fmt.Errorf("two responses have the key %q: give each its own key", key)
		}
		signables = append(signables, Signable[Resp]{
			Key:       key,
			Response:  response,
			Payload:   payload,
			Digest:    plugin.Digest(task, response),
			Extension: plugin.Extension(task, response),
		})
	}
	return signables, nil
}

// Verify does what the aggregator does with a peer's encoded response, and returns the key and the digest under which
// the signature counts. The SDK calls it; a plugin needs it only in tests.
func Verify[Req, Resp any](
	plugin Plugin[Req, Resp], task Task[Req], peer Peer, payload []byte,
) (key []byte, digest Hash, err error) {
	response, err := codec.DecodeCanonical[Resp](payload)
	switch {
	case errors.Is(err, codec.ErrNonCanonical):
		return nil, Hash{}, Reject("non-canonical", "the response is %v", err)
	case err != nil:
		return nil, Hash{}, Reject("malformed", "the response is %v; expected %s", err, plugin.Describe().Schema)
	case len(peer.Extension) > 0 && len(plugin.Extension(task, response)) == 0:
		return nil, Hash{}, Reject("malformed-extension", "the extension is not decodable: no bytes expected")
	}
	if err := plugin.Check(task, peer, response); err != nil {
		return nil, Hash{}, err
	}
	return plugin.Key(task, response), plugin.Digest(task, response), nil
}

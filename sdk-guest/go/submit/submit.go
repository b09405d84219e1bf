// Package submit writes the result of a task to the chain.
package submit

import (
	"errors"
	"fmt"

	"eigenshift/avs"
)

// Submitter brings certified responses to the contract. The block is the newest one, and chain reads return the state
// there. After an error, the host retries with backoff until the task expires.
type Submitter[Req, Resp any] interface {
	// Submit returns the transaction, or [ErrNotYet], or an error from [Fail]. Only the task's aggregator calls it.
	// final is true shortly before the task expires, and when an earlier transaction must be replaced: do not wait for
	// more certificates then.
	Submit(task avs.Task[Req], certificates []Certificate[Resp], final bool, block avs.BlockID) (avs.Transaction, error)

	// IsAnswered reports whether the contract already has a result for the task.
	IsAnswered(task avs.Task[Req], block avs.BlockID) (bool, error)
}

// Register makes the host call submitter. Call it in an init function.
func Register[Req, Resp any](submitter Submitter[Req, Resp]) {
	registered = adapter[Req, Resp]{submitter}
}

// Certificate proves that operators with enough stake signed Digest.
type Certificate[Resp any] struct {
	Key      []byte
	Response Resp
	Digest   avs.Hash
	Quorums  []byte // The numbers of the task's quorums, ascending.
	Proof    []byte // The ABI encoding of the last argument of checkSignatures.
}

var (
	// ErrNotYet means that the certificates are not enough. The host calls again after the next one, and once more
	// before the task expires.
	ErrNotYet = errors.New("not enough certificates yet")
	// ErrFailed means that the task cannot be answered any more. The host does not call again.
	ErrFailed = errors.New("the task cannot be answered")
)

// Fail returns an error that wraps [ErrFailed].
func Fail(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrFailed, fmt.Errorf(format, args...))
}

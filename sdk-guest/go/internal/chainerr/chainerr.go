// Package chainerr has the errors of chain reads. Package chain publishes and documents them.
package chainerr

import (
	"fmt"
	"time"
)

var (
	ErrUnavailable  error = transientError("the chain is unavailable")
	ErrUnknownBlock error = transientError("the block is unknown or above the block of the call")
)

type transientError string

func (e transientError) Error() string { return string(e) }

func (transientError) RetryDelay() time.Duration { return time.Second }

// RevertError means that the contract reverted.
type RevertError struct{ Data []byte }

func (e *RevertError) Error() string { return fmt.Sprintf("the contract reverted with 0x%x", e.Data) }

// SourceDenied is the error of a source chain that the host refuses to read.
func SourceDenied(chainID uint64) error {
	return fmt.Errorf("reads of chain %d are not allowed here: list `chains` in the imports of avs.toml and the chain under "+
		"[[chain]], and read in a callback that may read chains", chainID)
}

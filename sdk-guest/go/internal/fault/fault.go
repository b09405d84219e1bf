// Package fault translates a plugin's errors for the host.
package fault

import (
	"errors"
	"math"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	source "eigenshift/internal/wit/eigenshift_avs_task_source"
	wire "eigenshift/internal/wit/eigenshift_avs_types"
)

// Package avs publishes and documents these.
var (
	ErrInvalidTask   = errors.New("invalid task")
	ErrNotApplicable = errors.New("not applicable")
)

// Task converts the error of Respond, Observe or Combine.
func Task(err error) wire.TaskError {
	if milliseconds, ok := Retry(err); ok {
		return wire.MakeTaskErrorRetryAfterMs(milliseconds)
	}
	switch {
	case errors.Is(err, ErrInvalidTask):
		return wire.MakeTaskErrorInvalidTask(Reason(err, ErrInvalidTask))
	case errors.Is(err, ErrNotApplicable):
		return wire.MakeTaskErrorNotApplicable(Reason(err, ErrNotApplicable))
	}
	return wire.MakeTaskErrorOther(Text(err))
}

// Source converts the error of OnTrigger or OnChainEvent.
func Source(err error) source.SourceError {
	if milliseconds, ok := Retry(err); ok {
		return source.MakeSourceErrorRetryAfterMs(milliseconds)
	}
	if errors.Is(err, ErrInvalidTask) {
		return source.MakeSourceErrorInvalidTrigger(Reason(err, ErrInvalidTask))
	}
	return source.MakeSourceErrorOther(Text(err))
}

// Retry returns the delay that err asks for, rounded up to milliseconds.
func Retry(err error) (milliseconds uint32, ok bool) {
	var retry interface{ RetryDelay() time.Duration }
	if !errors.As(err, &retry) {
		return 0, false
	}
	delay := min(max(retry.RetryDelay(), 0), math.MaxUint32*time.Millisecond)
	return uint32((delay + time.Millisecond - 1) / time.Millisecond), true
}

// Reason returns the text of err without the prefix that names its kind. The host adds its own.
func Reason(err, kind error) string { return strings.TrimPrefix(Text(err), kind.Error()+": ") }

// Text returns the text of err for the host.
func Text(err error) string {
	text := shortenURLs(err.Error())
	// Under WASI, package net has a network in memory, on which nobody listens. Name lookups fail on it too.
	if runtime.GOOS == "wasip1" && strings.Contains(text, syscall.ECONNREFUSED.Error()) {
		text += `; a plugin has no sockets: import "eigenshift/wasihttp", and send HTTP requests through its Transport`
	}
	return String(text)
}

// shortenURLs keeps only the origin of each URL that net/http quotes, as in `Get "URL": cause`. The rest may hold an API
// key, and other operators see why an observation failed.
func shortenURLs(text string) string {
	var short strings.Builder
	for {
		start := strings.Index(text, `"http`)
		if start < 0 {
			return short.String() + text
		}
		short.WriteString(text[:start+1])
		quoted, err := strconv.QuotedPrefix(text[start:])
		scheme, rest, isURL := strings.Cut(strings.Trim(quoted, `"`), "://")
		if err != nil || !isURL {
			text = text[start+1:]
			continue
		}
		if end := strings.IndexAny(rest, "/?#"); end >= 0 {
			rest = rest[:end]
		}
		short.WriteString(scheme + "://" + rest[strings.LastIndexByte(rest, '@')+1:] + `"`)
		text = text[start+len(quoted):]
	}
}

// Key refuses a key that the host would trap on.
func Key(name, key string) error {
	if !utf8.ValidString(key) {
		return errors.New(name + ": the key " + strconv.Quote(key) + " is not UTF-8")
	}
	return nil
}

// String makes text valid UTF-8. The host traps on any other string.
func String(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

// Denied is the error of an import that the host refuses.
func Denied(name string) error {
	return errors.New(name + ": not allowed here: list it in the imports of avs.toml, and use it in Respond or Observe")
}

// Unregistered is the error of an export whose package has no implementation.
func Unregistered(pkg string) error {
	return errors.New("the plugin imports eigenshift/" + pkg + " but registers nothing: call " + pkg +
		".Register in an init function; main never runs")
}

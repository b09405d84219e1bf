// Package avs is the core of EigenShift's SDK for plugins in Go.
//
// A plugin implements [Plugin], and registers it in an init function of package main. The function main never runs.
//
//	func init() { avs.Register(logic.Plugin{}) }
//	func main() {}
//
// For a contract that inherits AvsBase, use package onchain instead: it needs only one function.
//
// The packages chain, chains, config, log, secrets, state and wasihttp call the host; avs.toml must list what a plugin
// uses. The packages observe, source, chainevents, submit, rotation and directory each add one optional interface.
// Package sharedstate keeps a map that all operators share. Package avstest replaces the host in go test.
//
// # Differences from a native program
//
//   - Each call may start a new instance, which runs all init functions again. Keep them short, and do not rely on
//     global variables between calls.
//   - The clock stands still at the time of the reference block. Timers never fire, and time.Sleep ends the call with
//     an error: return [RetryAfter] instead.
//   - Random bytes, and so the order of a map, differ between callbacks. Sort before you encode.
//   - Goroutines share one thread, and are not preempted. Wait for them before the callback returns.
//   - There are no sockets, no files and no cgo.
//   - A panic ends the call with its message, file and line. eigenshift plugin test also shows the stack.
package avs

import "eigenshift/internal/codec"

// Plugin is the logic of an AVS. Embed [Defaults], and write Describe, Respond and Digest. Requests and responses
// are encoded with [Encode].
//
// All methods except Respond must be deterministic: every node calls them and must get the same result.
type Plugin[Req, Resp any] interface {
	// Describe returns what operators see of the plugin.
	Describe() Descriptor

	// Respond does the AVS's work. Every operator calls it for every task. Chain reads return the state at the task's
	// reference block. After an error, the host retries with backoff, unless the error is from [InvalidTask],
	// [NotApplicable] or [RetryAfter].
	Respond(task Task[Req]) ([]Resp, error)

	// Key returns the subject of a response, such as the name of a price source: 1 to 64 bytes. Each response to a task
	// needs its own key.
	Key(task Task[Req], response Resp) []byte

	// Digest returns what operators sign. Return [TaskDigest], unless a contract computes another digest. That one must
	// cover chain id, contract, task index and request, and the reference block if the result depends on it. Otherwise
	// the signature is also valid for another question.
	Digest(task Task[Req], response Resp) Hash

	// Extension returns unsigned data that an operator sends to the aggregator with its response. The aggregator calls it
	// before Check, and refuses a peer's extension if the result is empty.
	Extension(task Task[Req], response Resp) []byte

	// Check refuses an invalid response with [Reject], for example one with the index of another task. The response and
	// the extension may come from a malicious operator.
	Check(task Task[Req], peer Peer, response Resp) error
}

// Defaults implements all methods of [Plugin] except Describe and Digest. They suit an AVS with one response per task.
type Defaults[Req, Resp any] struct{}

// Respond has no response. A plugin that registers an observer needs none.
func (Defaults[Req, Resp]) Respond(Task[Req]) ([]Resp, error) {
	return nil, NotApplicable("write the method Respond, or call observe.Register")
}

// Key returns "0".
func (Defaults[Req, Resp]) Key(Task[Req], Resp) []byte { return []byte("0") }

// Extension returns none.
func (Defaults[Req, Resp]) Extension(Task[Req], Resp) []byte { return nil }

// Check accepts every response.
func (Defaults[Req, Resp]) Check(Task[Req], Peer, Resp) error { return nil }

// Register makes the host call plugin. Call it in an init function. P lets the compiler name a method that is missing.
func Register[Req, Resp any, P Plugin[Req, Resp]](plugin P) { registered = adapter[Req, Resp]{plugin} }

// Encode returns the bytes of a request, a response or an observation. They are Solidity's abi.encode(value); package
// abi lists the types. A type with the methods MarshalBinary and UnmarshalBinary chooses its own encoding, in which
// equal values must have equal bytes.
func Encode[T any](value T) ([]byte, error) { return codec.Encode(value) }

// Decode is the inverse of [Encode]. It may accept bytes that Encode does not produce. The SDK refuses those in
// responses and observations, because one value could otherwise have several digests.
func Decode[T any](data []byte) (T, error) { return codec.Decode[T](data) }

// Raw is a request, a response or an observation whose bytes are used as they are, like Vec<u8> in Rust's SDK.
type Raw []byte

// MarshalBinary returns the bytes.
func (r Raw) MarshalBinary() ([]byte, error) { return r, nil }

// UnmarshalBinary copies the bytes.
func (r *Raw) UnmarshalBinary(data []byte) error {
	*r = append(Raw{}, data...)
	return nil
}

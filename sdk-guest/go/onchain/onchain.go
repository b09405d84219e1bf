// Package onchain answers the questions of a contract that inherits AvsBase. The node turns them into tasks, computes
// the digest, and submits the answer. It does so only for a component that eigenshift plugin build has built.
//
// eigenshift plugin build generates package bindings from the contract. The author writes one function:
//
//	func respond(request bindings.Request, context onchain.Context) (bindings.Response, error) { … }
//
//	func init() { onchain.Register(bindings.Plugin("my-avs", "0.1.0"), respond) }
//
// If operators see different values, register with package onchain/observing instead.
package onchain

import (
	"time"

	"eigenshift/avs"
	"eigenshift/source"
)

// Plugin describes a plugin for a contract whose event Schema has the structs Req and Resp. The generated bindings
// return one. Its hooks are optional, and must be deterministic.
type Plugin[Req, Resp any] struct {
	Name    string
	Version string
	Schema  string // The Solidity types of a task's request, which is a [Question], and of the response; then any avsSchemaHash.

	// Contracts returns the contracts whose questions are answered; avs.toml must allow answer for each. Their indexes
	// overlap, so the cluster numbers the tasks. An empty list, the default, stands for the service manager. A task
	// then has the index of its question.
	Contracts func(service avs.Service) []avs.Address

	// Ask turns a timer or an administrator's request into a transaction that asks a question; avs.toml must allow its
	// function. A nil transaction, the default, ignores the trigger.
	Ask func(service avs.Service, trigger source.Trigger) (*avs.Transaction, error)
}

// Context is what a callback knows beside the request. It is equal on every operator.
type Context struct {
	Question       Origin
	Service        avs.Service
	ReferenceBlock avs.BlockID // The block in which the contract asked. Chain reads return the state there.
	ReferenceTime  time.Time   // The timestamp of the reference block, in UTC.
}

// Register makes the host call respond for every question. All operators must get the same response. Errors have the
// same effect as those of [avs.Plugin]. Call Register in an init function.
func Register[Req, Resp any](plugin Plugin[Req, Resp], respond func(Req, Context) (Resp, error)) {
	all := callbacks[Req, Resp]{plugin: plugin, respond: respond}
	avs.Register(all)
	source.Register(all)
}

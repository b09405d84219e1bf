// Package source creates tasks from timers, contract events and requests. Without it, an administrator creates a task
// by sending the request itself.
package source

import "eigenshift/avs"

// Source decides which tasks exist. Every operator calls it again to check a task's origin, so it must be deterministic.
type Source[Req any] interface {
	// EventFilters returns the contract events that become triggers. It cannot read the chain.
	EventFilters(service avs.Service) []Filter

	// OnTrigger decides what to do about a trigger. The block is that of the event, or a recent one for other triggers;
	// chain reads return the state there. After [avs.InvalidTask], the host drops the trigger. After another error it
	// retries, unless the trigger is a request.
	OnTrigger(service avs.Service, block avs.BlockID, trigger Trigger) (Plan[Req], error)
}

// Register makes the host call source. Call it in an init function.
func Register[Req any](source Source[Req]) { registered = adapter[Req]{source} }

// Filter selects the events of a contract whose first topic is one of Topics0.
type Filter struct {
	Address avs.Address
	Topics0 []avs.Hash
}

// Trigger is a [Timer], an [Event] or a [Request].
type Trigger interface{ isTrigger() }

// Timer is a timer of avs.toml that has fired.
type Timer struct {
	Name string
	Slot uint64 // The time since 1970, divided by the timer's period.
}

// Event is a confirmed event that a [Filter] selected.
type Event struct{ avs.Log }

// Request is data that an operator's administrator sent.
type Request []byte

func (Timer) isTrigger()   {}
func (Event) isTrigger()   {}
func (Request) isTrigger() {}

// Plan is what the leader does about a trigger. Make one with [Create], [CreateAt], [Transact] or [Ignore].
type Plan[Req any] struct {
	Task        *NewTask[Req]
	Transaction *avs.Transaction
	Reason      string // Why the plan has neither a task nor a transaction.
}

// NewTask is a task for the cluster to create.
type NewTask[Req any] struct {
	Index        *uint32 // The contract's number; nil takes the cluster's next free number.
	Request      Req
	KeysExpected uint32 // How many response keys the task needs.
}

// Create plans a task with the next free number, and one response.
func Create[Req any](request Req) Plan[Req] {
	return Plan[Req]{Task: &NewTask[Req]{Request: request, KeysExpected: 1}}
}

// CreateAt plans a task with the contract's number, and one response.
func CreateAt[Req any](index uint32, request Req) Plan[Req] {
	plan := Create(request)
	plan.Task.Index = &index
	return plan
}

// Transact plans a transaction, without value, that creates the task on chain. The contract's event is the next trigger.
func Transact[Req any](transaction avs.Transaction) Plan[Req] {
	return Plan[Req]{Transaction: &transaction}
}

// Ignore plans nothing. The reason is for people.
func Ignore[Req any](reason string) Plan[Req] { return Plan[Req]{Reason: reason} }

package onchain

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/source"
	"eigenshift/submit"
)

// callbacks implements avs.Plugin, source.Source and submit.Submitter.
type callbacks[Req, Resp any] struct {
	avs.Defaults[Question[Req], Resp]
	plugin  Plugin[Req, Resp]
	respond func(Req, Context) (Resp, error) // Nil in a plugin that observes.
}

func (c callbacks[Req, Resp]) Describe() avs.Descriptor {
	return avs.Descriptor{Name: c.plugin.Name, Version: c.plugin.Version, Schema: c.plugin.Schema}
}

func (c callbacks[Req, Resp]) Respond(task avs.Task[Question[Req]]) ([]Resp, error) {
	if c.respond == nil {
		return c.Defaults.Respond(task)
	}
	context := Context{task.Request.Origin, task.Service, task.ReferenceBlock, task.ReferenceTime}
	response, err := c.respond(task.Request.Request, context)
	return []Resp{response}, err
}

func (c callbacks[Req, Resp]) Digest(task avs.Task[Question[Req]], response Resp) avs.Hash {
	hash := func(values ...any) avs.Hash { return avs.Keccak256(abi.MustEncode(values...)) }
	question := hash(task.Request.base())
	// A stated schema hash replaces the last four bytes of the question's hash.
	_, digits, _ := strings.Cut(c.plugin.Schema, " // 0x")
	if stated, err := hex.DecodeString(digits); err == nil && len(stated) == len(question) {
		copy(question[28:], stated[28:])
	}
	return hash(task.Service.ChainID, task.Request.Origin.Contract, question, hash(response))
}

// contracts returns the contracts that ask, and whether the plugin has listed them.
func (c callbacks[Req, Resp]) contracts(service avs.Service) ([]avs.Address, bool) {
	if c.plugin.Contracts != nil {
		if listed := c.plugin.Contracts(service); len(listed) > 0 {
			return listed, true
		}
	}
	return []avs.Address{service.ServiceManager}, false
}

func (c callbacks[Req, Resp]) EventFilters(service avs.Service) []source.Filter {
	contracts, _ := c.contracts(service)
	filters := make([]source.Filter, len(contracts))
	for i, contract := range contracts {
		filters[i] = source.Filter{Address: contract, Topics0: []avs.Hash{abi.Topic(askedEvent)}}
	}
	return filters
}

func (c callbacks[Req, Resp]) OnTrigger(
	service avs.Service, _ avs.BlockID, trigger source.Trigger,
) (source.Plan[Question[Req]], error) {
	// Only events create tasks. Otherwise a leader could have a real question answered at a block of its choice.
	event, ok := trigger.(source.Event)
	if !ok {
		return c.ask(service, trigger)
	}
	var none source.Plan[Question[Req]]
	contracts, isListed := c.contracts(service)
	if !slices.Contains(contracts, event.Address) {
		return none, avs.InvalidTask("%v is not among the contracts that this plugin answers", event.Address)
	}
	question, err := questionOf[Req](event.Log)
	switch {
	case err != nil:
		return none, err
	case isListed:
		return source.Create(question), nil
	}
	return source.CreateAt(question.Origin.Index, question), nil
}

func (c callbacks[Req, Resp]) ask(service avs.Service, trigger source.Trigger) (source.Plan[Question[Req]], error) {
	if c.plugin.Ask != nil {
		if transaction, err := c.plugin.Ask(service, trigger); err != nil || transaction != nil {
			return source.Plan[Question[Req]]{Transaction: transaction}, err
		}
	}
	return source.Ignore[Question[Req]]("only the contract's questions create tasks: call the contract"), nil
}

func (callbacks[Req, Resp]) Submit(
	task avs.Task[Question[Req]], certificates []submit.Certificate[Resp], _ bool, _ avs.BlockID,
) (avs.Transaction, error) {
	if len(certificates) == 0 {
		return avs.Transaction{}, submit.ErrNotYet
	}
	response := abi.MustEncode(certificates[0].Response)
	data, err := abi.EncodeCall(answerFunction, task.Request.base(), response, certificates[0].Proof)
	return avs.Transaction{To: task.Request.Origin.Contract, Data: data}, err
}

func (callbacks[Req, Resp]) IsAnswered(task avs.Task[Question[Req]], _ avs.BlockID) (bool, error) {
	data, err := abi.EncodeCall(isAnsweredFunction, task.Request.Origin.Index)
	if err != nil {
		return false, err
	}
	result, err := chain.Call(task.Request.Origin.Contract, data)
	if err != nil {
		return false, err
	}
	var answered bool
	if err := abi.Decode(result, &answered); err != nil {
		return false, fmt.Errorf("decoding the result of isAnswered: %w", err)
	}
	return answered, nil
}

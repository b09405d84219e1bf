package logic

import (
	"fmt"
	"strconv"
	"strings"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/source"
	"eigenshift/submit"
)

// timerStation is the station that the timer asks about.
const timerStation uint32 = 42

// The signatures in contracts/Weather.sol.
const (
	askedEvent         = "Asked(uint32,(uint32,uint32,uint32))"
	askFunction        = "ask(uint32)"
	answerFunction     = "answer((uint32,uint32,uint32),(uint32,int16),bytes)"
	isAnsweredFunction = "isAnswered(uint32)"
)

// Digest returns the same digest as the contract's function digest.
func (Plugin) Digest(task avs.Task[Request], response Response) avs.Hash {
	request := avs.Keccak256(abi.MustEncode(task.Request))
	return avs.Keccak256(abi.MustEncode(task.Service.ChainID, task.Service.ServiceManager, request, response))
}

// EventFilters selects the events that reach OnTrigger.
func (Plugin) EventFilters(service avs.Service) []source.Filter {
	return []source.Filter{{Address: service.ServiceManager, Topics0: []avs.Hash{abi.Topic(askedEvent)}}}
}

// OnTrigger turns a timer or a request into a question to the contract, and the contract's event into a task.
func (Plugin) OnTrigger(service avs.Service, _ avs.BlockID, trigger source.Trigger) (source.Plan[Request], error) {
	station := timerStation
	switch trigger := trigger.(type) {
	case source.Event:
		return taskFromEvent(trigger.Log)
	case source.Request:
		number, err := strconv.ParseUint(strings.TrimSpace(string(trigger)), 10, 32)
		if err != nil {
			return source.Plan[Request]{}, avs.InvalidTask("send a station's number, for example 42")
		}
		station = uint32(number)
	}
	data, err := abi.EncodeCall(askFunction, station)
	return source.Transact[Request](avs.Transaction{To: service.ServiceManager, Data: data}), err
}

func taskFromEvent(event avs.Log) (source.Plan[Request], error) {
	var index uint32
	var request Request
	isAsked := len(event.Topics) == 2 && event.Topics[0] == abi.Topic(askedEvent)
	if !isAsked || abi.Decode(event.Topics[1][:], &index) != nil || abi.Decode(event.Data, &request) != nil {
		return source.Plan[Request]{}, avs.InvalidTask("the event does not have the fields of Asked")
	}
	return source.CreateAt(index, request), nil
}

// Submit returns the transaction that brings the certified response to the contract.
func (Plugin) Submit(
	task avs.Task[Request], certificates []submit.Certificate[Response], _ bool, _ avs.BlockID,
) (avs.Transaction, error) {
	if len(certificates) == 0 {
		return avs.Transaction{}, submit.ErrNotYet
	}
	data, err := abi.EncodeCall(answerFunction, task.Request, certificates[0].Response, certificates[0].Proof)
	return avs.Transaction{To: task.Service.ServiceManager, Data: data}, err
}

// IsAnswered reports whether the contract has an answer.
func (Plugin) IsAnswered(task avs.Task[Request], _ avs.BlockID) (bool, error) {
	data, err := abi.EncodeCall(isAnsweredFunction, task.Index)
	if err != nil {
		return false, err
	}
	result, err := chain.Call(task.Service.ServiceManager, data)
	if err != nil {
		return false, err
	}
	var answered bool
	if err := abi.Decode(result, &answered); err != nil {
		return false, fmt.Errorf("decoding the result of isAnswered: %w", err)
	}
	return answered, nil
}

package main

import (
	"math/big"
	"strings"
	"sync"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/source"
	"eigenshift/submit"
)

type request struct {
	Index        uint32
	CreatedBlock uint32
	Station      uint32
}

type response struct {
	TaskIndex uint32
	Tenths    int16
}

// The contract has no function "signed". Its inputs are the values that the contract's digest covers.
const (
	requestABI = `{"name": "request", "type": "tuple", "components": [
		{"name": "index", "type": "uint32"}, {"name": "createdBlock", "type": "uint32"}, {"name": "station", "type": "uint32"}]}`
	responseABI = `{"name": "response", "type": "tuple", "components": [
		{"name": "taskIndex", "type": "uint32"}, {"name": "tenths", "type": "int16"}]}`
	weatherABI = `[
		{"type": "event", "name": "Asked", "inputs": [{"name": "index", "type": "uint32", "indexed": true}, ` + requestABI + `]},
		{"type": "function", "name": "answer", "inputs": [` + requestABI + `, ` + responseABI + `, {"type": "bytes"}]},
		{"type": "function", "name": "isAnswered", "inputs": [{"type": "uint32"}], "outputs": [{"type": "bool"}]},
		{"type": "function", "name": "signed", "inputs": [
			{"type": "uint256"}, {"type": "address"}, {"type": "bytes32"}, ` + responseABI + `]}]`
)

// weather parses the ABI on first use, so that calls which do not need it do not pay for it.
var weather = sync.OnceValue(func() abi.ABI {
	return must(abi.JSON(strings.NewReader(weatherABI)))
})

// must is for errors that only a mistake in this file can cause.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (plugin) Digest(task avs.Task[request], signed response) avs.Hash {
	asked := must(weather().Events["Asked"].Inputs.NonIndexed().Pack(task.Request))
	return avs.Hash(crypto.Keccak256Hash(must(weather().Methods["signed"].Inputs.Pack(
		new(big.Int).SetUint64(task.Service.ChainID),
		common.Address(task.Service.ServiceManager),
		crypto.Keccak256Hash(asked),
		signed,
	))))
}

func (plugin) EventFilters(service avs.Service) []source.Filter {
	asked := avs.Hash(weather().Events["Asked"].ID)
	return []source.Filter{{Address: service.ServiceManager, Topics0: []avs.Hash{asked}}}
}

func (plugin) OnTrigger(_ avs.Service, _ avs.BlockID, trigger source.Trigger) (source.Plan[request], error) {
	event, ok := trigger.(source.Event)
	if !ok {
		return source.Ignore[request]("only the contract asks"), nil
	}
	var asked struct{ Request request }
	if err := weather().UnpackIntoInterface(&asked, "Asked", event.Data); err != nil {
		return source.Plan[request]{}, avs.InvalidTask("the event does not have the fields of Asked: %v", err)
	}
	return source.CreateAt(asked.Request.Index, asked.Request), nil
}

func (plugin) Submit(
	task avs.Task[request], certificates []submit.Certificate[response], _ bool, _ avs.BlockID,
) (avs.Transaction, error) {
	if len(certificates) == 0 {
		return avs.Transaction{}, submit.ErrNotYet
	}
	data, err := weather().Pack("answer", task.Request, certificates[0].Response, certificates[0].Proof)
	return avs.Transaction{To: task.Service.ServiceManager, Data: data}, err
}

func (plugin) IsAnswered(task avs.Task[request], _ avs.BlockID) (bool, error) {
	result, err := chain.Call(task.Service.ServiceManager, must(weather().Pack("isAnswered", task.Index)))
	if err != nil {
		return false, err
	}
	var answered bool
	err = weather().UnpackIntoInterface(&answered, "isAnswered", result)
	return answered, err
}

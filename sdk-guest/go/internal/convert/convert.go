// Package convert translates between the types of the bindings and those of package avs.
//
// The host guarantees the lengths of addresses and hashes.
package convert

import (
	"fmt"
	"math/big"
	"time"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/internal/codec"
	wire "eigenshift/internal/wit/eigenshift_avs_types"
)

// Each applies convert to each item.
func Each[From, To any](items []From, convert func(From) To) []To {
	converted := make([]To, len(items))
	for i, item := range items {
		converted[i] = convert(item)
	}
	return converted
}

// Time converts seconds since 1970.
func Time(seconds uint64) time.Time { return time.Unix(int64(seconds), 0).UTC() }

// Block converts a block's number and hash.
func Block(block wire.BlockId) avs.BlockID {
	return avs.BlockID{Number: block.Number, Hash: avs.Hash(block.Hash)}
}

// Service converts a service.
func Service(service wire.Service) avs.Service {
	return avs.Service{AVS: service.Avs, ChainID: service.ChainId, ServiceManager: avs.Address(service.ServiceManager)}
}

// Task converts a task, and decodes its request.
func Task[Req any](task wire.Task) (avs.Task[Req], error) {
	request, err := codec.DecodeRequest[Req](task.Request)
	return avs.Task[Req]{
		Index:          task.Index,
		Request:        request,
		Service:        Service(task.Service),
		ReferenceBlock: Block(task.ReferenceBlock),
		ReferenceTime:  Time(task.ReferenceTime),
	}, err
}

// Log converts an event.
func Log(log wire.EventLog) avs.Log {
	return avs.Log{
		Address: avs.Address(log.Address),
		Topics:  Each(log.Topics, func(topic []byte) avs.Hash { return avs.Hash(topic) }),
		Data:    log.Data,
		Block:   Block(log.Block),
		TxHash:  avs.Hash(log.TransactionHash),
		Index:   log.LogIndex,
	}
}

// Stakes converts big-endian words.
func Stakes(words [][]byte) []*big.Int {
	return Each(words, func(word []byte) *big.Int { return new(big.Int).SetBytes(word) })
}

// Topics converts hashes for the host.
func Topics(topics []avs.Hash) [][]byte {
	return Each(topics, func(topic avs.Hash) []byte { return topic[:] })
}

// Transaction converts a transaction for the host.
func Transaction(transaction avs.Transaction) (wire.Transaction, error) {
	if transaction.Value == nil {
		transaction.Value = new(big.Int)
	}
	value, err := abi.Encode(transaction.Value)
	if err != nil {
		return wire.Transaction{}, fmt.Errorf("the transaction's value: %w", err)
	}
	return wire.Transaction{To: transaction.To[:], Data: transaction.Data, Value: value}, nil
}

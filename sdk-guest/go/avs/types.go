package avs

import (
	"encoding/hex"
	"fmt"
	"math/big"
	"strings"
	"time"

	"eigenshift/internal/keccak"
)

// Address is an EVM address. It converts to and from go-ethereum's common.Address.
type Address [20]byte

// ParseAddress reads 40 hexadecimal digits, with or without 0x. It does not verify an EIP-55 checksum.
func ParseAddress(text string) (Address, error) {
	data, err := hex.DecodeString(strings.TrimPrefix(text, "0x"))
	if err != nil || len(data) != len(Address{}) {
		return Address{}, fmt.Errorf("invalid address %q: expected 0x and 40 hexadecimal digits", text)
	}
	return Address(data), nil
}

// String returns 0x and 40 lowercase digits.
func (a Address) String() string { return "0x" + hex.EncodeToString(a[:]) }

// Hash is a 32-byte word. It converts to and from go-ethereum's common.Hash.
type Hash [32]byte

// String returns 0x and 64 lowercase digits.
func (h Hash) String() string { return "0x" + hex.EncodeToString(h[:]) }

// Keccak256 returns Ethereum's hash of the concatenated parts.
func Keccak256(parts ...[]byte) Hash { return keccak.Sum(parts...) }

// BlockID identifies a block. After a reorg, another block may have the same number.
type BlockID struct {
	Number uint64
	Hash   Hash
}

// Service is the AVS that a call is for. It is equal on every operator.
type Service struct {
	AVS            string // The name in the operators' configuration.
	ChainID        uint64
	ServiceManager Address
}

// Task is a task of the cluster. It is equal on every operator.
type Task[Req any] struct {
	Index          uint32 // The contract's number, if a contract created the task.
	Request        Req
	Service        Service
	ReferenceBlock BlockID   // Chain reads return the state at this block.
	ReferenceTime  time.Time // The timestamp of the reference block, in UTC.
}

// Descriptor describes a plugin to people. The host identifies a plugin by the digest of its bundle.
type Descriptor struct {
	Name    string
	Version string
	Schema  string // The encoding of requests and responses: Solidity types or a JSON schema.
}

// Peer is the operator that sent a response.
type Peer struct {
	OperatorID Hash   // The hash of the operator's G1 key. The host has verified it.
	Extension  []byte // Untrusted. Empty when a node checks a certificate.
}

// Transaction is sent by the host, from the operator's own account.
type Transaction struct {
	To    Address
	Data  []byte
	Value *big.Int // In wei; nil is 0.
}

// Log is an event of a contract.
type Log struct {
	Address Address
	Topics  []Hash
	Data    []byte
	Block   BlockID
	TxHash  Hash
	Index   uint32 // Within the block.
}

// Raw returns the topics and the data, for the Decode method of abi.Event.
func (l Log) Raw() (topics [][32]byte, data []byte) {
	topics = make([][32]byte, len(l.Topics))
	for i, topic := range l.Topics {
		topics[i] = topic
	}
	return topics, l.Data
}

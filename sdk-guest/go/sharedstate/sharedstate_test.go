package sharedstate

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/chain"
	wire "eigenshift/internal/wit/eigenshift_avs_types"
	"eigenshift/onchain"
	"eigenshift/source"
)

func TestStepGetsTheEventsInOrderAndAFullMapNamesTheFix(t *testing.T) {
	Register(onchain.Plugin[bool, bool]{}, func(events []avs.Log, m *Map[uint32, []byte]) error {
		for _, event := range events {
			if err := m.Set(event.Index, event.Data); err != nil {
				return err
			}
		}
		return nil
	})
	event := func(index uint32, data string) wire.EventLog {
		hash := make([]byte, 32)
		block := wire.BlockId{Hash: hash}
		return wire.EventLog{Address: hash[:20], Data: []byte(data), Block: block, TransactionHash: hash, LogIndex: index}
	}
	m := InMemory[uint32, []byte](1)
	result := fold([]wire.EventLog{event(1, "first"), event(1, "last")}, m.store)
	if got, _, _ := m.Get(1); result.IsErr() || string(got) != "last" {
		t.Errorf("got %v, and the value %q", result, got)
	}
	failure := fold([]wire.EventLog{event(2, "")}, m.store).Err()
	if failure.Tag() != wire.TaskError_Other || !strings.Contains(failure.Other(), "raise `bytes` under [state]") {
		t.Errorf("got %v", failure)
	}
}

func TestATriggerCallsAdvanceOnlyIfAStepIsDue(t *testing.T) {
	service := avs.Service{ServiceManager: avs.Address{19: 7}}
	isStepDue := avs.Keccak256([]byte("isStepDue()"))
	advance := avs.Keccak256([]byte("advance()"))
	host := avstest.NewHost(t)

	host.OnCall(service.ServiceManager, isStepDue[:4], abi.MustEncode(true))
	got, err := advanceIfDue(service, source.Timer{})
	if err != nil || got == nil || got.To != service.ServiceManager || !bytes.Equal(got.Data, advance[:4]) {
		t.Errorf("due: got %v, %v", got, err)
	}
	host.OnCall(service.ServiceManager, isStepDue[:4], abi.MustEncode(false))
	if got, err := advanceIfDue(service, source.Request{}); got != nil || err != nil {
		t.Errorf("not due: got %v, %v", got, err)
	}
	host.OnCall(service.ServiceManager, isStepDue[:4], nil)
	if got, err := advanceIfDue(service, source.Timer{}); got != nil || err == nil {
		t.Errorf("empty result: got %v, %v", got, err)
	}
	host.FailCall(service.ServiceManager, isStepDue[:4], chain.ErrUnavailable)
	if _, err := advanceIfDue(service, source.Timer{}); !errors.Is(err, chain.ErrUnavailable) {
		t.Errorf("unavailable: got %v", err)
	}
}

package chainevents

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_task_source"
	"eigenshift/source"
)

type handler func(block avs.BlockID, chainID uint64, event avs.Log) (source.Plan[avs.Raw], error)

func (h handler) OnChainEvent(_ avs.Service, block avs.BlockID, chainID uint64, event avs.Log) (source.Plan[avs.Raw], error) {
	return h(block, chainID, event)
}

var vault = avs.Address{19: 7}

func hash(first byte) []byte { return append([]byte{first}, make([]byte, 31)...) }

func deliver() wit.Result[wire.Plan, wire.SourceError] {
	event := wire.EventLog{
		Address: vault[:], Topics: [][]byte{hash(1)}, Data: []byte{2}, Block: wire.BlockId{Number: 40, Hash: hash(3)},
		TransactionHash: hash(4), LogIndex: 5,
	}
	return exportOnChainEvent(wire.Service{ServiceManager: make([]byte, 20)}, wire.BlockId{Number: 9, Hash: hash(6)}, 10, event)
}

func run(plan source.Plan[avs.Raw], err error) wit.Result[wire.Plan, wire.SourceError] {
	Register(handler(func(avs.BlockID, uint64, avs.Log) (source.Plan[avs.Raw], error) { return plan, err }))
	return deliver()
}

func TestAnEventReachesThePluginWithItsChainAndBothBlocks(t *testing.T) {
	var got []any
	Register(handler(func(block avs.BlockID, chainID uint64, event avs.Log) (source.Plan[avs.Raw], error) {
		got = []any{block, chainID, event}
		return source.Ignore[avs.Raw]("seen"), nil
	}))
	deliver()
	want := []any{avs.BlockID{Number: 9, Hash: avs.Hash{6}}, uint64(10), avs.Log{
		Address: vault, Topics: []avs.Hash{{1}}, Data: []byte{2}, Block: avs.BlockID{Number: 40, Hash: avs.Hash{3}},
		TxHash: avs.Hash{4}, Index: 5,
	}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v; want %v", got, want)
	}
}

func TestEachPlanReachesTheHost(t *testing.T) {
	for _, c := range []struct {
		plan source.Plan[avs.Raw]
		want wire.Plan
	}{
		{source.Create(avs.Raw{1}), wire.MakePlanCreate(wire.NewTask{Request: []byte{1}, KeysExpected: 1})},
		{source.Ignore[avs.Raw]("old"), wire.MakePlanIgnore("old")},
	} {
		if got := run(c.plan, nil); !reflect.DeepEqual(got.Ok(), c.want) {
			t.Errorf("got %v; want %v", got, c.want)
		}
	}
}

func TestEachKindOfErrorReachesTheHost(t *testing.T) {
	for want, err := range map[wire.SourceError]error{
		wire.MakeSourceErrorInvalidTrigger("no amount"): avs.InvalidTask("no amount"),
		wire.MakeSourceErrorRetryAfterMs(1000):          fmt.Errorf("the balance: %w", chain.ErrUnavailable),
		wire.MakeSourceErrorOther("broken"):             errors.New("broken"),
	} {
		if got := run(source.Plan[avs.Raw]{}, err).Err(); got != want {
			t.Errorf("got %v; want %v", got, want)
		}
	}
}

func TestAPluginWithoutAHandlerIsToldWhereToRegister(t *testing.T) {
	registered = nil
	if got := deliver().Err().Other(); !strings.Contains(got, "chainevents.Register in an init function") {
		t.Errorf("got %q", got)
	}
}

package source

import (
	"errors"
	"math/big"
	"reflect"
	"testing"
	"time"

	"eigenshift/avs"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_task_source"
)

type planner func(Trigger) (Plan[avs.Raw], error)

func (planner) EventFilters(service avs.Service) []Filter {
	return []Filter{{service.ServiceManager, []avs.Hash{{1}, {2}}}}
}

func (p planner) OnTrigger(_ avs.Service, _ avs.BlockID, trigger Trigger) (Plan[avs.Raw], error) {
	return p(trigger)
}

var (
	manager = avs.Address{19: 7}
	service = wire.Service{ServiceManager: manager[:]}
	block   = wire.BlockId{Number: 9, Hash: hash(3)}
)

func hash(first byte) []byte { return append([]byte{first}, make([]byte, 31)...) }

func TestFiltersReachTheHost(t *testing.T) {
	Register(planner(nil))
	want := []wire.EventFilter{{Address: manager[:], Topics0: [][]byte{hash(1), hash(2)}}}
	if got := exportEventFilters(service); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v; want %v", got, want)
	}
}

func TestEachTriggerReachesThePlugin(t *testing.T) {
	var got []Trigger
	Register(planner(func(trigger Trigger) (Plan[avs.Raw], error) {
		got = append(got, trigger)
		return Ignore[avs.Raw]("seen"), nil
	}))
	exportOnTrigger(service, block, wire.MakeTriggerTimer(wit.Tuple2[string, uint64]{F0: "ask", F1: 5}))
	exportOnTrigger(service, block, wire.MakeTriggerRequest([]byte("12")))
	exportOnTrigger(service, block, wire.MakeTriggerEvent(wire.EventLog{
		Address: manager[:], Topics: [][]byte{hash(1)}, Data: []byte{2}, Block: block, TransactionHash: hash(4), LogIndex: 5,
	}))
	want := []Trigger{Timer{"ask", 5}, Request("12"), Event{avs.Log{
		Address: manager, Topics: []avs.Hash{{1}}, Data: []byte{2}, Block: avs.BlockID{Number: 9, Hash: avs.Hash{3}},
		TxHash: avs.Hash{4}, Index: 5,
	}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v; want %v", got, want)
	}
}

func run(plan Plan[avs.Raw], err error) wit.Result[wire.Plan, wire.SourceError] {
	Register(planner(func(Trigger) (Plan[avs.Raw], error) { return plan, err }))
	return exportOnTrigger(service, block, wire.MakeTriggerRequest(nil))
}

func TestEachPlanReachesTheHost(t *testing.T) {
	for _, c := range []struct {
		plan Plan[avs.Raw]
		want wire.Plan
	}{
		{Create(avs.Raw{1}), wire.MakePlanCreate(wire.NewTask{Request: []byte{1}, KeysExpected: 1})},
		{CreateAt(0, avs.Raw{1}), wire.MakePlanCreate(wire.NewTask{Index: wit.Some[uint32](0), Request: []byte{1}, KeysExpected: 1})},
		{Transact[avs.Raw](avs.Transaction{To: manager}), wire.MakePlanTransact(wire.Transaction{To: manager[:], Value: hash(0)})},
		{Ignore[avs.Raw]("old"), wire.MakePlanIgnore("old")},
	} {
		if got := run(c.plan, nil); !reflect.DeepEqual(got.Ok(), c.want) {
			t.Errorf("got %v; want %v", got, c.want)
		}
	}
	for _, plan := range []Plan[avs.Raw]{
		Transact[avs.Raw](avs.Transaction{Value: big.NewInt(-1)}),
		{Task: &NewTask[avs.Raw]{}, Transaction: &avs.Transaction{}},
	} {
		if got := run(plan, nil); !got.IsErr() {
			t.Errorf("got %v; want an error", got)
		}
	}
}

func TestEachKindOfErrorReachesTheHost(t *testing.T) {
	for want, err := range map[wire.SourceError]error{
		wire.MakeSourceErrorInvalidTrigger("no number"): avs.InvalidTask("no number"),
		wire.MakeSourceErrorRetryAfterMs(1000):          avs.RetryAfter(time.Second, nil),
		wire.MakeSourceErrorOther("broken"):             errors.New("broken"),
	} {
		if got := run(Plan[avs.Raw]{}, err).Err(); got != want {
			t.Errorf("got %v; want %v", got, want)
		}
	}
}

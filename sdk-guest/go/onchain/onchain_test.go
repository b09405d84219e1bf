package onchain

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"math/big"
	"os"
	"strings"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/source"
	"eigenshift/submit"
)

type (
	number struct{ Value *big.Int }
	claim  struct {
		Insurer avs.Address
		Policy  string
		Legs    []struct {
			Flight    string
			Departure uint64
		}
	}
	verdict struct {
		Delays []uint32
		Note   string
	}
)

var service = avs.Service{ChainID: 1, ServiceManager: avs.Address{19: 7}}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// vector returns bytes that ethers has computed. The tests of all SDKs share them.
func vector(name, key string) []byte {
	var all map[string]any
	must(0, json.Unmarshal(must(os.ReadFile("../../testdata/onchain.json")), &all))
	return must(hex.DecodeString(all[name].(map[string]any)[key].(string)[2:]))
}

func asked(name string) source.Event {
	topics := []avs.Hash{avs.Hash(vector(name, "topic0")), {31: 4}}
	return source.Event{Log: avs.Log{Address: service.ServiceManager, Topics: topics, Data: vector(name, "event")}}
}

func checkVector[Req, Resp any](t *testing.T, name string, response Resp) {
	plugin := callbacks[Req, Resp]{respond: func(_ Req, context Context) (Resp, error) {
		want := Origin{service.ServiceManager, 4, 9, 1_700_086_400, avs.Address{19: 8}, 1_000_000}
		if context.Question != want || context.Service != service {
			t.Errorf("got the context %v", context)
		}
		return response, nil
	}}
	planned := must(plugin.OnTrigger(service, avs.BlockID{}, asked(name))).Task
	task := avs.Task[Question[Req]]{Index: *planned.Index, Request: planned.Request, Service: service}
	signed := must(avstest.Run(plugin, task))[0]
	certificates := []submit.Certificate[Resp]{{Response: signed.Response, Proof: []byte{1, 2, 3}}}
	for key, got := range map[string][]byte{
		"topic0":   plugin.EventFilters(service)[0].Topics0[0][:],
		"request":  must(avs.Encode(task.Request)),
		"payload":  signed.Payload,
		"digest":   signed.Digest[:],
		"calldata": must(plugin.Submit(task, certificates, false, avs.BlockID{})).Data,
	} {
		if !bytes.Equal(got, vector(name, key)) {
			t.Errorf("%s of %s: got %x", key, name, got)
		}
	}
	if task.Index != 4 || string(signed.Key) != "0" {
		t.Errorf("got task %d with the key %q", task.Index, signed.Key)
	}
	if _, _, err := avs.Verify(plugin, task, avs.Peer{}, append(signed.Payload, 0)); err == nil {
		t.Error("a padded payload was accepted")
	}
	if _, err := plugin.Submit(task, nil, false, avs.BlockID{}); !errors.Is(err, submit.ErrNotYet) {
		t.Errorf("without a certificate: got %v", err)
	}
}

func TestAllBytesFromEventToAnswerEqualThoseOfEthers(t *testing.T) {
	checkVector[number](t, "squares", number{big.NewInt(144)})
	checkVector[claim](t, "flights", verdict{[]uint32{135, 1440}, "verspätet"})
}

func TestAnEventThatCannotBeAnsweredIsRefusedWithItsCause(t *testing.T) {
	with := func(request []byte) []byte { return abi.MustEncode(baseQuestion{Request: request}) }
	for cause, spoil := range map[string]func(*avs.Log){
		"not among":     func(log *avs.Log) { log.Address = avs.Address{} },
		"not Asked":     func(log *avs.Log) { log.Topics = nil },
		"not decodable": func(log *avs.Log) { log.Data = nil },
		"too short":     func(log *avs.Log) { log.Data = with(nil) },
		"UTF-8":         func(log *avs.Log) { log.Data = with(abi.MustEncode(claim{Policy: "\xff"})) },
		"canonical":     func(log *avs.Log) { log.Data = with(append(abi.MustEncode(claim{}), 0)) },
	} {
		event := asked("flights")
		spoil(&event.Log)
		_, err := callbacks[claim, verdict]{}.OnTrigger(service, avs.BlockID{}, event)
		if !errors.Is(err, avs.ErrInvalidTask) || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: got %v", cause, err)
		}
	}
}

func TestWithSeveralContractsTheClusterNumbersTasksAndTheAskerGetsTheAnswer(t *testing.T) {
	var plugin callbacks[claim, verdict]
	plugin.plugin.Contracts = func(avs.Service) []avs.Address { return []avs.Address{{1}, {2}} }
	event := asked("flights")
	event.Address = avs.Address{2}
	planned := must(plugin.OnTrigger(service, avs.BlockID{}, event)).Task
	task := avstest.Task(77, planned.Request)
	sent := must(plugin.Submit(task, []submit.Certificate[verdict]{{}}, false, avs.BlockID{}))
	if planned.Index != nil || len(plugin.EventFilters(service)) != 2 || sent.To != event.Address {
		t.Errorf("got %v, and a transaction to %v", planned, sent.To)
	}
	call := must(abi.EncodeCall("isAnswered(uint32)", uint32(4)))
	for _, want := range []bool{false, true} {
		avstest.NewHost(t).OnCall(event.Address, call, abi.MustEncode(want))
		if got, err := plugin.IsAnswered(task, avs.BlockID{}); err != nil || got != want {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
}

func TestATimerOrARequestCreatesNoTaskButMayAsk(t *testing.T) {
	for _, trigger := range []source.Trigger{source.Timer{}, source.Request(vector("flights", "request"))} {
		var plugin callbacks[claim, verdict]
		if plan := must(plugin.OnTrigger(service, avs.BlockID{}, trigger)); plan.Task != nil || plan.Reason == "" {
			t.Errorf("without the hook: got %v", plan)
		}
		want := &avs.Transaction{To: service.ServiceManager}
		plugin.plugin.Ask = func(avs.Service, source.Trigger) (*avs.Transaction, error) { return want, nil }
		if plan := must(plugin.OnTrigger(service, avs.BlockID{}, trigger)); plan.Task != nil || plan.Transaction != want {
			t.Errorf("with the hook: got %v", plan)
		}
	}
}

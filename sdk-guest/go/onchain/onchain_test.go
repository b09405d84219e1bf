package onchain

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"math/big"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/internal/codec"
	"eigenshift/source"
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

func checkVector[Req, Resp any](t *testing.T, name string, response Resp) {
	plugin := callbacks[Req, Resp]{respond: func(_ Req, context Context) (Resp, error) {
		want := Origin{service.ServiceManager, 4, 9, 1_700_086_400, avs.Address{19: 8}, 1_000_000}
		if context.Question != want || context.Service != service {
			t.Errorf("got the context %v", context)
		}
		return response, nil
	}}
	question := must(codec.DecodeRequest[Question[Req]](vector(name, "request")))
	responses := must(plugin.Respond(avs.Task[Question[Req]]{Index: 77, Request: question, Service: service}))
	if got := must(codec.EncodeResponses(responses)); len(got) != 1 || !bytes.Equal(got[0], vector(name, "payload")) {
		t.Errorf("%s: got %x", name, got)
	}
}

func TestRequestAndResponseEqualThoseOfEthers(t *testing.T) {
	checkVector[number](t, "squares", number{big.NewInt(144)})
	checkVector[claim](t, "flights", verdict{[]uint32{135, 1440}, "verspätet"})
}

// The exports on-task-request, observe and combine all decode with DecodeRequest.
func TestARequestThatIsNotCanonicalIsAnInvalidTask(t *testing.T) {
	valid := vector("flights", "request")
	word := func(last byte) []byte { return append(make([]byte, 31), last) }
	for name, request := range map[string][]byte{
		"empty":          nil,
		"other types":    vector("squares", "request"),
		"trailing bytes": slices.Concat(valid, word(0)),
		"dirty padding":  slices.Concat(valid[:len(valid)-1], []byte{1}),
		"odd offset":     slices.Concat(word(64), word(0), valid[32:]),
		"invalid UTF-8":  bytes.Replace(valid, []byte("LH"), []byte("\xffH"), 1),
	} {
		_, err := codec.DecodeRequest[Question[claim]](request)
		if !errors.Is(err, avs.ErrInvalidTask) || !strings.Contains(err.Error(), "must pass abi.encode of the request") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestTheFiltersAreTheListedContractsWithoutATopic(t *testing.T) {
	var plugin callbacks[claim, verdict]
	if got := plugin.EventFilters(service); len(got) != 0 {
		t.Errorf("without the hook: got %v", got)
	}
	plugin.plugin.Contracts = func(avs.Service) []avs.Address { return []avs.Address{{1}, {2}} }
	want := []source.Filter{{Address: avs.Address{1}}, {Address: avs.Address{2}}}
	if got := plugin.EventFilters(service); !reflect.DeepEqual(got, want) {
		t.Errorf("with the hook: got %v", got)
	}
}

func TestTheCallbacksThatTheHostReplacesNameTheBuildCommand(t *testing.T) {
	var plugin callbacks[bool, bool]
	if _, err := plugin.OnTrigger(service, avs.BlockID{}, source.Event{}); !errors.Is(err, errUnmarked) {
		t.Errorf("an event: got %v", err)
	}
	task := avstest.Task(0, Question[bool]{})
	payload := must(avs.Encode(true))
	for name, call := range map[string]func(){
		"Prepare": func() { _, _ = avs.Prepare(plugin, task, [][]byte{payload}) },
		"Verify":  func() { _, _, _ = avs.Verify(plugin, task, avs.Peer{}, payload) },
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if got := recover(); got != errUnmarked {
					t.Errorf("got %v", got)
				}
			}()
			call()
		})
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

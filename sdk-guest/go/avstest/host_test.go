package avstest_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/chain"
	"eigenshift/config"
	"eigenshift/secrets"
	"eigenshift/state"
)

var contract = avs.Address{19: 7}

func TestOnlyPreparedCallsSucceed(t *testing.T) {
	host := avstest.NewHost(t)
	host.OnCall(contract, []byte{1}, []byte("yes"))
	host.FailCall(contract, []byte{2}, chain.ErrUnavailable)
	if got, err := chain.CallAt(5, contract, []byte{1}); err != nil || string(got) != "yes" {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := chain.Call(contract, []byte{2}); !errors.Is(err, chain.ErrUnavailable) {
		t.Errorf("got %v; want unavailable", err)
	}
	var reverted *chain.RevertError
	if _, err := chain.Call(avs.Address{}, []byte{1}); !errors.As(err, &reverted) {
		t.Errorf("got %v; want a revert", err)
	}
}

func TestLogsAndHeadersAreSelected(t *testing.T) {
	host := avstest.NewHost(t)
	for number := range uint64(4) {
		block := avs.BlockID{Number: number}
		host.Headers = append(host.Headers, chain.Header{Block: block})
		host.Logs = append(host.Logs, avs.Log{Address: contract, Block: block, Topics: []avs.Hash{{byte(number % 2)}}})
	}
	if got, err := chain.Logs(contract, []avs.Hash{{1}}, 2, 3); err != nil || len(got) != 1 || got[0].Block.Number != 3 {
		t.Errorf("got %v, %v; want the event of block 3", got, err)
	}
	if got, err := chain.CurrentHeader(); err != nil || got.Block.Number != 3 {
		t.Errorf("got %v, %v; want block 3", got, err)
	}
	if _, err := chain.HeaderAt(4); !errors.Is(err, chain.ErrUnknownBlock) {
		t.Errorf("got %v; want an unknown block", err)
	}
}

func TestASecretIsNeverPrinted(t *testing.T) {
	avstest.NewHost(t).Secrets["api-key"] = "hunter2"
	secret, err := secrets.Get("api-key")
	if err != nil || string(secret.Bytes()) != "hunter2" {
		t.Fatalf("got %q, %v", secret.Reveal(), err)
	}
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q"} {
		if got := fmt.Sprintf(verb, []any{secret, struct{ key secrets.Secret }{secret}}); strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %s", verb, got)
		}
	}
	if _, err := secrets.Get("other"); err == nil {
		t.Error("an unknown secret has a value")
	}
}

func TestCountersAreDecimalAsOnANode(t *testing.T) {
	avstest.NewHost(t)
	if err := errors.Join(state.Set("count", []byte("40")), state.Set("text", []byte("a"))); err != nil {
		t.Fatal(err)
	}
	if got, err := state.Increment("count", 2); err != nil || got != 42 {
		t.Errorf("got %d, %v; want 42", got, err)
	}
	for _, key := range []string{"count", "text", "\xff"} {
		if got, err := state.Increment(key, math.MaxInt64); err == nil {
			t.Errorf("%q: got %d; want an error", key, got)
		}
	}
	if got, _, _ := state.Get("count"); string(got) != "42" {
		t.Errorf("got %q; want 42", got)
	}
	if err := state.Delete("count"); err != nil {
		t.Fatal(err)
	}
	if _, ok, err := state.Get("count"); ok || err != nil {
		t.Errorf("after Delete: got %v, %v", ok, err)
	}
}

func TestAHostEndsWithItsTest(t *testing.T) {
	t.Run("with a host", func(t *testing.T) {
		avstest.NewHost(t).Config["city"] = "Berlin"
		if got, ok, err := config.Get("city"); got != "Berlin" || !ok || err != nil {
			t.Errorf("got %q, %v, %v", got, ok, err)
		}
	})
	if _, _, err := config.Get("city"); err == nil || !strings.Contains(err.Error(), "avstest.NewHost") {
		t.Errorf("got %v; want advice", err)
	}
}

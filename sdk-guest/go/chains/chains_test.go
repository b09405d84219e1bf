package chains_test

import (
	"errors"
	"strings"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/chain"
	"eigenshift/chains"
)

var vault = avs.Address{19: 7}

func TestEachChainHasItsOwnContracts(t *testing.T) {
	host := avstest.NewHost(t)
	host.OnCall(vault, []byte{1}, []byte("own"))
	host.SourceChain(10).OnCall(vault, []byte{1}, []byte("ten"))
	host.SourceChain(10).FailCall(vault, []byte{2}, chain.ErrUnavailable)
	host.SourceChain(20)

	if got, err := chain.Call(vault, []byte{1}); err != nil || string(got) != "own" {
		t.Errorf("got %q, %v", got, err)
	}
	if got, err := chains.CallAt(10, 5, vault, []byte{1}); err != nil || string(got) != "ten" {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := chains.Call(10, vault, []byte{2}); !errors.Is(err, chain.ErrUnavailable) {
		t.Errorf("got %v; want unavailable", err)
	}
	var reverted *chain.RevertError
	if _, err := chains.Call(20, vault, []byte{1}); !errors.As(err, &reverted) {
		t.Errorf("got %v; want a revert", err)
	}
}

func TestLogsAndHeadersComeFromTheSourceChain(t *testing.T) {
	source := avstest.NewHost(t).SourceChain(10)
	for number := range uint64(4) {
		block := avs.BlockID{Number: number}
		source.Headers = append(source.Headers, chain.Header{Block: block})
		source.Logs = append(source.Logs, avs.Log{Address: vault, Block: block})
	}
	if got, err := chains.Logs(10, vault, nil, 1, 2); err != nil || len(got) != 2 {
		t.Errorf("got %v, %v; want two events", got, err)
	}
	if got, err := chains.Anchor(10); err != nil || got.Block.Number != 3 {
		t.Errorf("got %v, %v; want block 3", got, err)
	}
	if got, err := chains.HeaderAt(10, 1); err != nil || got.Block.Number != 1 {
		t.Errorf("got %v, %v; want block 1", got, err)
	}
	if _, err := chains.HeaderAt(10, 4); !errors.Is(err, chain.ErrUnknownBlock) {
		t.Errorf("got %v; want an unknown block", err)
	}
}

func TestEveryReadOfAnUnlistedChainNamesTheFix(t *testing.T) {
	avstest.NewHost(t).SourceChain(10)
	_, call := chains.Call(11, vault, nil)
	_, logs := chains.Logs(11, vault, nil, 0, 0)
	_, header := chains.Anchor(11)
	for _, err := range []error{call, logs, header} {
		if err == nil || !strings.Contains(err.Error(), "chain 11") || !strings.Contains(err.Error(), "[[chain]]") {
			t.Errorf("got %v", err)
		}
	}
}

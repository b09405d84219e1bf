package logic

import (
	"errors"
	"math/big"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
)

func TestTheResponseHasTheExactSquareAndTheTaskIndex(t *testing.T) {
	signed, err := avstest.Run(Plugin{}, avstest.Task(7, Request{big.NewInt(12)}))
	if err != nil || len(signed) != 1 {
		t.Fatalf("got %v, %v; want one response", signed, err)
	}
	if got := signed[0].Response; got.TaskIndex != 7 || got.NumberSquared.Cmp(big.NewInt(144)) != 0 {
		t.Errorf("got %v; want 144 for task 7", got)
	}
}

func TestASquareThatExceedsUint256MakesTheTaskInvalid(t *testing.T) {
	tooLarge := new(big.Int).Lsh(big.NewInt(1), 128)
	if _, err := avstest.Run(Plugin{}, avstest.Task(7, Request{tooLarge})); !errors.Is(err, avs.ErrInvalidTask) {
		t.Errorf("2^128: got %v; want an invalid task", err)
	}
	largest := new(big.Int).Sub(tooLarge, big.NewInt(1))
	if _, err := avstest.Run(Plugin{}, avstest.Task(7, Request{largest})); err != nil {
		t.Errorf("2^128 - 1: %v", err)
	}
}

func TestAResponseToAnotherTaskIsRejected(t *testing.T) {
	err := Plugin{}.Check(avstest.Task(7, Request{big.NewInt(12)}), avs.Peer{}, Response{8, big.NewInt(144)})
	var rejection *avs.Rejection
	if !errors.As(err, &rejection) || rejection.Code != "wrong-task" {
		t.Errorf("got %v; want wrong-task", err)
	}
}

package logic

import (
	"errors"
	"math/big"
	"testing"

	"eigenshift/avs"
	"eigenshift/onchain"

	"example.com/squares-avs-go/bindings"
)

func TestTheResponseIsTheSquare(t *testing.T) {
	got, err := Respond(bindings.Request{Number: big.NewInt(12)}, onchain.Context{})
	if err != nil || got.Square.Cmp(big.NewInt(144)) != 0 {
		t.Errorf("got %v, %v; want 144", got, err)
	}
}

func TestASquareThatExceedsUint256MakesTheTaskInvalid(t *testing.T) {
	request := bindings.Request{Number: new(big.Int).Lsh(big.NewInt(1), 128)}
	if _, err := Respond(request, onchain.Context{}); !errors.Is(err, avs.ErrInvalidTask) {
		t.Errorf("got %v; want an invalid task", err)
	}
}

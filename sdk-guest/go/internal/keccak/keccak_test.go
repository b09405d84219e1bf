package keccak

import (
	"fmt"
	"testing"
)

// The lengths cover both sides of two block boundaries. The expected value comes from go-ethereum's crypto.Keccak256.
func TestEveryLengthAndSplitHasEthereumsHash(t *testing.T) {
	var data, hashes []byte
	for length := range 300 {
		hash := Sum(data[:length/3], nil, data[length/3:])
		hashes = append(hashes, hash[:]...)
		data = append(data, byte(length))
	}
	const want = "a7556b99d532c6a2658e83e7bf12038ea9de15dc01506e586fd97bfd3c910e1f"
	if got := fmt.Sprintf("%x", Sum(hashes)); got != want {
		t.Errorf("got %s; want %s", got, want)
	}
}

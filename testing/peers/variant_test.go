package main

import (
	"bytes"
	"slices"
	"testing"
)

func TestAVariantDiffersOnlyInItsLastFunction(t *testing.T) {
	component := func(lastBody ...byte) []byte {
		code := slices.Concat([]byte{2}, sized([]byte{0, opEnd}), sized(lastBody))
		module := slices.Concat([]byte("\x00asm\x01\x00\x00\x00"), []byte{codeSection}, sized(code))
		return slices.Concat([]byte("\x00asm\x0d\x00\x01\x00"), []byte{coreModuleSection}, sized(module), []byte{0}, sized([]byte("\x01a")))
	}
	original := component(0, opEnd)
	got, err := variant(original, 130)
	if expected := component(0, opI32Const, 0x82, 0x01, opDrop, opEnd); err != nil || !bytes.Equal(got, expected) {
		t.Errorf("got %x, %v, expected %x", got, err, expected)
	}
	if _, err := variant(original[:len(original)-6], 1); err == nil {
		t.Error("a truncated component has a variant")
	}
}

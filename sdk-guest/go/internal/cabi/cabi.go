// Package cabi is the runtime of the generated bindings: memory and handles of the canonical ABI.
//
// It replaces go.bytecodealliance.org/pkg/wit/runtime, whose cabi_realloc can start a garbage collection. A collection
// reads the wall clock, and the component model traps if cabi_realloc calls an import.
package cabi

import (
	"runtime"
	"unsafe"
)

// Handle is the host's number for a resource. It is 0 after the resource was dropped or given away.
type Handle struct{ number int32 }

// MakeHandle wraps a number that the host returned.
func MakeHandle(number int32) *Handle { return &Handle{number} }

// Set gives the handle a resource again.
func (h *Handle) Set(number int32) { h.number = number }

// Use returns the number, to lend the resource.
func (h *Handle) Use() int32 {
	if h.number == 0 {
		panic("use of a dropped resource")
	}
	return h.number
}

// Take returns the number, to give the resource away.
func (h *Handle) Take() int32 {
	h.Use()
	return h.TakeOrNil()
}

// TakeOrNil is like Take, but returns 0 if the resource is gone.
func (h *Handle) TakeOrNil() int32 {
	number := h.number
	h.number = 0
	return number
}

// Allocate returns zeroed memory that lives until pinner is unpinned.
func Allocate(pinner *runtime.Pinner, size, _ uintptr) unsafe.Pointer {
	memory := allocate(size)
	pinner.Pin(memory)
	return memory
}

// allocate aligns to 8 bytes, the most that the canonical ABI asks for.
func allocate(size uintptr) unsafe.Pointer {
	return unsafe.Pointer(unsafe.SliceData(make([]uint64, max(1, (size+7)/8))))
}

// lent holds the memory that the host has written to. Until the bindings have made slices of it, only integers refer to
// it, and the collector does not follow those.
var lent []unsafe.Pointer

// Unpin releases the memory that the host has written to. Each export calls it once it has read its arguments, so an
// instance keeps at most what it received in one call.
func Unpin() {
	clear(lent)
	lent = lent[:0]
}

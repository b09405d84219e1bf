package cabi

import "unsafe"

// The collector neither starts nor asks for assistance while a goroutine is pinned to its processor. The runtime promises
// to keep these two functions linkable: go.dev/issue/67401.

//go:linkname procPin runtime.procPin
func procPin() int

//go:linkname procUnpin runtime.procUnpin
func procUnpin()

// While the clock is paused, the WASI adapter returns its last value and does not call the host. The allocator reads that
// clock even without a collection.
//
//go:wasmimport wasi_snapshot_preview1 adapter_monotonic_clock_set_paused
func pauseClock(paused bool)

const pageBytes = 64 << 10

// The WASI adapter allocates one page for its stack and one for its state when Go's runtime first calls it. There is no
// heap at that time.
var (
	early     [2 * pageBytes / 8]uint64
	earlyUsed uintptr
	hasHeap   bool
)

func init() { hasHeap = true }

//lint:ignore U1000 The host calls it.
//go:wasmexport cabi_realloc
func realloc(old unsafe.Pointer, oldSize, _, size uintptr) unsafe.Pointer {
	if !hasHeap {
		start := earlyUsed
		earlyUsed += (size + 7) / 8
		return unsafe.Pointer(unsafe.SliceData(early[start:earlyUsed]))
	}
	pauseClock(true)
	procPin()
	memory := allocate(size)
	lent = append(lent, memory)
	procUnpin()
	pauseClock(false)
	copy(unsafe.Slice((*byte)(memory), size), unsafe.Slice((*byte)(old), oldSize))
	return memory
}

// Scoped calls an import's binding, and then releases the memory that the host has written to, so that only the result
// keeps it alive. Otherwise the results of many calls would add up until the next export. call must not block.
func Scoped[T any](call func() T) T {
	// No other goroutine may run meanwhile, or this would release memory whose slices it has yet to make.
	procPin()
	before := len(lent)
	result := call()
	clear(lent[before:])
	lent = lent[:before]
	procUnpin()
	return result
}

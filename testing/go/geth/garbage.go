package main

import "runtime"

const (
	chunkBytes = 64 << 10
	// Go collects a small heap before it reaches 4 MiB.
	chunksPerCycle = (4 << 20) / chunkBytes
)

// garbage makes the chunks escape to the heap.
var garbage []byte

// allocate makes garbage. It is not zero, so a live value whose memory was reused changes visibly.
func allocate(chunks int) {
	for range chunks {
		garbage = make([]byte, chunkBytes)
		garbage[0] = 0xff
		for filled := 1; filled < len(garbage); filled *= 2 {
			copy(garbage[filled:], garbage[:filled])
		}
	}
}

// allocateUntilCollected makes garbage until the runtime completes a collection on its own, and returns the number of
// collections in this instance. If the collector does not work, the call reaches its memory limit.
func allocateUntilCollected() uint32 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	for before := stats.NumGC; stats.NumGC == before; runtime.ReadMemStats(&stats) {
		allocate(chunksPerCycle / 8)
	}
	return stats.NumGC
}

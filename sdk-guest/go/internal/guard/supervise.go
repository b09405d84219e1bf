package guard

import "runtime"

// firstCheckYields is high enough that a callback which only waits for the collector is seldom examined.
const firstCheckYields = 64

// watch yields until done reports true. If no other goroutine can run, it returns the reason.
//
// Go's own deadlock detection does not help: with a pending timer, the runtime waits for a clock that stands still.
func watch(done func() bool) string {
	// Examining all goroutines is expensive, so the interval doubles.
	for yields, check := 0, firstCheckYields; !done(); yields++ {
		if yields == check {
			check *= 2
			if reason := diagnose(dumpGoroutines()); reason != "" && !done() {
				return reason
			}
		}
		runtime.Gosched()
	}
	return ""
}

func dumpGoroutines() string {
	for size := 16 << 10; ; size *= 4 {
		dump := make([]byte, size)
		if length := runtime.Stack(dump, true); length < size {
			return string(dump[:length])
		}
	}
}

// supervise runs callback. In a component, it traps if callback can never end. An error would let the host reuse the
// instance, and the callback could wake up during another task.
func supervise(callback func()) {
	if runtime.GOOS != "wasip1" {
		callback()
		return
	}
	// WebAssembly has one thread, so the flag needs no synchronization.
	done := false
	go func() {
		defer func() { done = true }()
		callback()
	}()
	if reason := watch(func() bool { return done }); reason != "" {
		Abort(reason)
	}
}

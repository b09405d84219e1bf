package guard

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestAPanicBecomesAnErrorWithTheAuthorsLine(t *testing.T) {
	_, err := Run(func() (string, error) { return strings.Repeat("a", -len(t.Name())), nil })
	if err == nil || !regexp.MustCompile(`^panic: strings: negative .*guard_test.go:\d+\)$`).MatchString(err.Error()) {
		t.Errorf("got %v", err)
	}
}

func TestATraceIsBoundedAndEndsAtTheCallback(t *testing.T) {
	stack := []frame{{"main.delay", "a.go:3"}, {"main.respond", "a.go:9"}, {"eigenshift/internal/guard.Run[...]", ""}}
	if got := trace(stack); got != "  at main.delay (a.go:3)\n  at main.respond (a.go:9)\n" {
		t.Errorf("got %q", got)
	}
	if got := strings.Count(trace(slices.Repeat(stack[:1], 100)), "main.delay"); got != maxTraceFrames {
		t.Errorf("got %d frames of a recursion", got)
	}
}

func TestACallbackIsStuckOnlyIfNoGoroutineCanRun(t *testing.T) {
	const watcher = "goroutine 1 [running]:\nruntime.Stack()\n\truntime/mprof.go:1 +0x1\n"
	callback := func(state string) string {
		return "\ngoroutine 5 [" + state + "]:\ntime.Sleep(0x1)\n\truntime/time.go:3 +0x1\nmain.work()\n\tavs/main.go:12 +0x2\n" +
			"created by eigenshift/internal/guard.supervise in goroutine 1\n\tguard/supervise.go:4 +0x3\n"
	}
	for state, cause := range map[string]string{"sleep": "time.Sleep", "chan receive": "deadlock", "sync.Mutex.Lock": "deadlock"} {
		if got := diagnose(watcher + callback(state)); !strings.HasPrefix(got, cause) || !strings.HasSuffix(got, "(avs/main.go:12)") {
			t.Errorf("%s: got %q", state, got)
		}
	}
	const worker = "\ngoroutine 6 [runnable]:\nmain.worker()\n\tavs/main.go:20 +0x1\n"
	for _, dump := range []string{callback("GC assist wait"), callback("chan receive") + worker} {
		if got := diagnose(watcher + dump); got != "" {
			t.Errorf("%s: got %q", dump, got)
		}
	}
}

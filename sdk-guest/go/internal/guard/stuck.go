package guard

import (
	"slices"
	"strconv"
	"strings"
)

// blockedStates are the goroutine states that only another goroutine or the clock can end. Any other state, such as
// waiting for the collector, counts as progress.
var blockedStates = []string{"sleep", "chan ", "select", "sync.", "IO wait", "coroutine"}

// diagnose reads the output of runtime.Stack for all goroutines. If all but the first are blocked, it says why the
// callback cannot end. Otherwise it returns "".
func diagnose(dump string) string {
	var newest int
	var state string
	var stack []frame
	for _, goroutine := range strings.Split(strings.TrimSpace(dump), "\n\n")[1:] {
		// "goroutine 7 [chan receive]:", then two lines for each frame.
		lines := strings.Split(goroutine, "\n")
		name, status, _ := strings.Cut(lines[0], " [")
		if !slices.ContainsFunc(blockedStates, func(blocked string) bool { return strings.HasPrefix(status, blocked) }) {
			return ""
		}
		id, _ := strconv.Atoi(strings.TrimPrefix(name, "goroutine "))
		if id > newest && strings.Contains(goroutine, "created by eigenshift/internal/guard.supervise") {
			newest = id
			state = status
			stack = parseFrames(lines[1:])
		}
	}
	place := " (" + authorPlace(stack) + ")"
	if strings.HasPrefix(state, "sleep") {
		return "time.Sleep never returns, because a plugin's clock stands still: return avs.RetryAfter" + place
	}
	return "deadlock: every goroutine waits, and time.Sleep and timers never end, because a plugin's clock stands still" + place
}

func parseFrames(lines []string) []frame {
	var stack []frame
	for ; len(lines) >= 2; lines = lines[2:] {
		place, _, _ := strings.Cut(strings.TrimSpace(lines[1]), " +0x")
		stack = append(stack, frame{strings.TrimPrefix(lines[0], "created by "), place})
	}
	return stack
}

// Package guard runs a plugin's callback so that a panic, a sleep or a deadlock ends with its cause and place.
package guard

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
)

// Run calls callback. A panic prints its stack, and traps with its message, file and line, so that the host blames the
// plugin and drops the instance. Outside a component, it becomes an error.
func Run[T any](callback func() (T, error)) (value T, err error) {
	returned := false
	var stack []frame
	supervise(func() {
		defer func() {
			if cause := recover(); cause != nil {
				stack = panicStack()
				err = fmt.Errorf("panic: %v (%s)", cause, authorPlace(stack))
			}
		}()
		// This stays if the callback calls runtime.Goexit.
		err = errExited
		value, err = callback()
		returned = true
	})
	if !returned && runtime.GOOS == "wasip1" {
		// The host quotes only one line, and the place comes last.
		reason := strings.ReplaceAll(err.Error(), "\n", " ")
		if len(stack) > 0 {
			// The reason also comes first. Otherwise the host takes the frames for warnings that led to the panic.
			print(reason + "\n" + trace(stack))
		}
		Abort(reason)
	}
	return value, err
}

var errExited = errors.New("the callback called runtime.Goexit")

// Must is Run for an export that cannot return an error. It traps instead.
func Must[T any](callback func() T) T {
	value, err := Run(func() (T, error) { return callback(), nil })
	if err != nil {
		Abort(err.Error())
	}
	return value
}

// panicStack returns the frames of the panicking goroutine, innermost first.
func panicStack() []frame {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers[:])])
	var stack []frame
	for more := true; more; {
		var next runtime.Frame
		next, more = frames.Next()
		stack = append(stack, frame{next.Function, fmt.Sprintf("%s:%d", next.File, next.Line)})
	}
	return stack
}

// maxTraceFrames keeps a deep recursion within the 64 lines that the host logs for a call.
const maxTraceFrames = 56

// trace returns one line for each frame, without those of Run and its callers.
func trace(stack []frame) string {
	text := ""
	for i, frame := range stack {
		if strings.HasPrefix(frame.function, "eigenshift/internal/guard.Run") {
			break
		}
		if i == maxTraceFrames {
			return text + "  ...\n"
		}
		text += "  at " + frame.function + " (" + frame.place + ")\n"
	}
	return text
}

type frame struct{ function, place string }

// libraries are the first path elements of the SDK, and of the standard packages that panic or block for their caller.
// A module's name need not have a dot, so the name alone does not tell a standard package.
const libraries = " eigenshift runtime internal panic bufio bytes container context crypto encoding io iter maps math net" +
	" reflect regexp slices sort strconv strings sync time "

func authorPlace(stack []frame) string {
	for _, frame := range stack {
		root := frame.function
		if end := strings.IndexByte(root, '/'); end >= 0 {
			root = root[:end]
		} else if end := strings.IndexAny(root, ".("); end >= 0 {
			root = root[:end]
		}
		if !strings.Contains(libraries, " "+root+" ") || strings.Contains(frame.place, "_test.go:") {
			return frame.place
		}
	}
	if len(stack) == 0 {
		return "unknown place"
	}
	return stack[0].place
}

// Package guard runs a plugin's callback so that a panic, a sleep or a deadlock ends with its cause and place.
package guard

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
)

// Run calls callback. A panic traps with its message, file and line, so that the host blames the plugin and drops the
// instance. Outside a component, it becomes an error.
func Run[T any](callback func() (T, error)) (value T, err error) {
	returned := false
	supervise(func() {
		defer func() {
			if cause := recover(); cause != nil {
				err = fmt.Errorf("panic: %v (%s)", cause, panicPlace())
			}
		}()
		// This stays if the callback calls runtime.Goexit.
		err = errExited
		value, err = callback()
		returned = true
	})
	if !returned && runtime.GOOS == "wasip1" {
		// The host quotes only one line, and the place comes last.
		Abort(strings.ReplaceAll(err.Error(), "\n", " "))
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

// panicPlace returns the innermost place of the author's code on the panicking stack.
func panicPlace() string {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers[:])])
	var stack []frame
	for more := true; more; {
		var next runtime.Frame
		next, more = frames.Next()
		stack = append(stack, frame{next.Function, fmt.Sprintf("%s:%d", next.File, next.Line)})
	}
	return authorPlace(stack)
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

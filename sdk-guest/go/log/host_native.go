//go:build !wasip1

package log

import (
	"fmt"
	"os"
)

var levelNames = [...]string{"TRACE", "DEBUG", "INFO", "WARN", "ERROR"}

func emit(level uint8, message string) { fmt.Fprintln(os.Stderr, levelNames[level], message) }

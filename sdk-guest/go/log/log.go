// Package log writes to the operator's log. List log in the imports of avs.toml.
//
// Writing never blocks. The host drops the lines over its limit per call. In a native program, lines go to standard
// error.
package log

import "fmt"

// The levels have the numbers of the WIT enum.
const (
	levelTrace uint8 = iota
	levelDebug
	levelInfo
	levelWarn
	levelError
)

// Tracef logs a step of the plugin.
func Tracef(format string, args ...any) { emit(levelTrace, fmt.Sprintf(format, args...)) }

// Debugf logs a detail for the plugin's author.
func Debugf(format string, args ...any) { emit(levelDebug, fmt.Sprintf(format, args...)) }

// Infof logs a normal event that an operator may want to see.
func Infof(format string, args ...any) { emit(levelInfo, fmt.Sprintf(format, args...)) }

// Warnf logs an unexpected event that the plugin recovers from.
func Warnf(format string, args ...any) { emit(levelWarn, fmt.Sprintf(format, args...)) }

// Errorf logs a failure.
func Errorf(format string, args ...any) { emit(levelError, fmt.Sprintf(format, args...)) }

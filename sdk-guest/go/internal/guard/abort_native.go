//go:build !wasip1

package guard

// Abort panics with reason. In a component, it ends the instance.
func Abort(reason string) { panic(reason) }

package guard

import "strings"

// Abort ends the instance. The host reports reason.
func Abort(reason string) {
	// Hosts of release 0.2 quote the last line of standard error. Later ones look for these prefixes.
	if !strings.HasPrefix(reason, "panic: ") {
		reason = "fatal error: " + reason
	}
	println(reason)
	trap()
}

// trap executes WebAssembly's unreachable. After a panic or os.Exit, a stack trace would bury the reason.
func trap()

// The plugin's entry point: it registers the logic with the SDK.
package main

import (
	"eigenshift/sharedstate"

	"example.com/shared-scores-go/bindings"
	"example.com/shared-scores-go/logic"
)

func init() {
	sharedstate.Register(bindings.Plugin("shared-scores", "0.1.0"), logic.Step)
}

// main never runs: the host calls the functions that init has registered.
func main() {}

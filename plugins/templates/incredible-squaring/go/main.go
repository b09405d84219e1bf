// The plugin's entry point: it registers the logic with the SDK.
package main

import (
	"eigenshift/avs"

	"example.com/incredible-squaring-go/logic"
)

func init() {
	avs.Register(logic.Plugin{})
}

// main never runs: the host calls the functions that init has registered.
func main() {}

// The plugin's entry point: it registers the logic with the SDK.
package main

import (
	"eigenshift/avs"
	"eigenshift/observe"
	"eigenshift/source"
	"eigenshift/submit"

	"example.com/onchain-weather-go/logic"
)

func init() {
	avs.Register(logic.Plugin{})
	observe.Register(logic.Plugin{})
	source.Register(logic.Plugin{})
	submit.Register(logic.Plugin{})
}

// main never runs: the host calls the functions that init has registered.
func main() {}

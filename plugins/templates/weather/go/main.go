// The plugin's entry point: it registers the logic with the SDK.
package main

import (
	"eigenshift/onchain/observing"

	"example.com/onchain-weather-go/bindings"
	"example.com/onchain-weather-go/logic"
)

func init() {
	observing.Register(bindings.Plugin("onchain-weather", "0.1.0"), logic.Observe, logic.Combine)
}

// main never runs: the host calls the functions that init has registered.
func main() {}

// The plugin's entry point: it registers the logic with the SDK.
package main

import (
	"eigenshift/onchain"

	"example.com/flights/bindings"
	"example.com/flights/logic"
)

func init() {
	onchain.Register(bindings.Plugin("flights", "0.1.0"), logic.Respond)
}

// main never runs: the host calls the functions that init has registered.
func main() {}

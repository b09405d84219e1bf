// Package logic answers the questions of the contract Squares.
package logic

import (
	"math/big"

	"eigenshift/avs"
	"eigenshift/onchain"

	"example.com/squares-avs-go/bindings"
)

// Respond does the AVS's work. Change this function first. All operators must get the same response.
func Respond(request bindings.Request, _ onchain.Context) (bindings.Response, error) {
	square := new(big.Int).Mul(request.Number, request.Number)
	if square.BitLen() > 256 {
		return bindings.Response{}, avs.InvalidTask("the square of %s exceeds uint256", request.Number)
	}
	return bindings.Response{Square: square}, nil
}

package main

import (
	"context"
	"fmt"
	"math/big"
	"slices"

	"github.com/consensys/gnark-crypto/ecc/bn254"
)

// wordBytes is the size of a word in Solidity's ABI encoding.
const wordBytes = 32

type operator struct {
	key   bn254.G2Affine
	stake *big.Int
}

// readOperators returns the operators of quorum 0 in the order of a certificate's bitmap. It reads them from the chain, so that the
// check of a certificate does not depend on the nodes.
func readOperators(ctx context.Context, rpcURL string) ([]operator, error) {
	// The argument is the array [0]: offset, length, element.
	data := slices.Concat(keccak([]byte("operatorState(uint8[])"))[:4], word(big.NewInt(wordBytes)), word(big.NewInt(1)), word(new(big.Int)))
	var reply hexBytes
	if err := rpc(ctx, rpcURL, &reply, "eth_call", map[string]any{"to": registryAddress, "data": hexBytes(data)}, "latest"); err != nil {
		return nil, err
	}
	// The reply starts with three offsets, the number of operators, and an offset for each. An operator has address, id, G1 key (2 words),
	// G2 key (4 words), and offset, length and element of its stakes. The reply ends with total stake (2 words) and total key (3 words).
	const firstOperator = 4 + clusterSize
	const operatorWords = 11
	if len(reply) != (firstOperator+clusterSize*operatorWords+5)*wordBytes {
		return nil, fmt.Errorf("unexpected reply of the registry: %d bytes do not encode %d operators", len(reply), clusterSize)
	}
	operators := make([]operator, clusterSize)
	for i := range operators {
		fields := reply[(firstOperator+i*operatorWords)*wordBytes:]
		if _, err := operators[i].key.SetBytes(fields[4*wordBytes : 8*wordBytes]); err != nil {
			return nil, fmt.Errorf("invalid key in the registry: %w", err)
		}
		operators[i].stake = new(big.Int).SetBytes(fields[10*wordBytes : 11*wordBytes])
		if operators[i].stake.Cmp(operators[0].stake) != 0 {
			return nil, fmt.Errorf("expected equal stakes, found %v and %v", operators[0].stake, operators[i].stake)
		}
	}
	return operators, nil
}

func word(value *big.Int) []byte {
	return value.FillBytes(make([]byte, wordBytes))
}

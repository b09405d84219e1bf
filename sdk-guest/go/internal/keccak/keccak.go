// Package keccak implements Keccak-256, Ethereum's hash function.
//
// The standard library's SHA-3 pads differently. golang.org/x/crypto has this function, but would be the SDK's only
// dependency. Names follow FIPS 202.
package keccak

import (
	"encoding/binary"
	"math/bits"
)

const rateBytes = 136

// Sum returns the hash of the concatenated parts.
func Sum(parts ...[]byte) (hash [32]byte) {
	var state [25]uint64
	var block [rateBytes]byte
	filled := 0
	for _, part := range parts {
		for len(part) > 0 {
			copied := copy(block[filled:], part)
			part = part[copied:]
			if filled += copied; filled == rateBytes {
				absorb(&state, &block)
				filled = 0
			}
		}
	}
	clear(block[filled:])
	block[filled] = 0x01
	block[rateBytes-1] |= 0x80
	absorb(&state, &block)
	for i := range 4 {
		binary.LittleEndian.PutUint64(hash[8*i:], state[i])
	}
	return hash
}

func absorb(state *[25]uint64, block *[rateBytes]byte) {
	for i := range rateBytes / 8 {
		state[i] ^= binary.LittleEndian.Uint64(block[8*i:])
	}
	permute(state)
}

// The steps ρ and π move the lanes along one cycle: lane[t] receives its predecessor, rotated by rotation[t].
var lane, rotation = func() (lane, rotation [24]int) {
	x, y := 1, 0
	for t := range lane {
		x, y = y, (2*x+3*y)%5
		lane[t] = x + 5*y
		rotation[t] = (t + 1) * (t + 2) / 2 % 64
	}
	return lane, rotation
}()

// roundConstants come from the shift register of FIPS 202, algorithm 5.
var roundConstants = func() (constants [24]uint64) {
	register := byte(1)
	for round := range constants {
		for j := range 7 {
			constants[round] |= uint64(register&1) << (1<<j - 1)
			register = register<<1 ^ register>>7*0x71
		}
	}
	return constants
}()

func permute(a *[25]uint64) {
	for _, constant := range &roundConstants {
		// θ
		var parity [5]uint64
		for x := range parity {
			parity[x] = a[x] ^ a[x+5] ^ a[x+10] ^ a[x+15] ^ a[x+20]
		}
		for x := range parity {
			d := parity[(x+4)%5] ^ bits.RotateLeft64(parity[(x+1)%5], 1)
			for i := x; i < 25; i += 5 {
				a[i] ^= d
			}
		}
		// ρ and π
		moved := a[1]
		for t, i := range &lane {
			moved, a[i] = a[i], bits.RotateLeft64(moved, rotation[t])
		}
		// χ
		for y := 0; y < 25; y += 5 {
			row := [5]uint64(a[y:])
			a[y] ^= row[2] &^ row[1]
			a[y+1] ^= row[3] &^ row[2]
			a[y+2] ^= row[4] &^ row[3]
			a[y+3] ^= row[0] &^ row[4]
			a[y+4] ^= row[1] &^ row[0]
		}
		// ι
		a[0] ^= constant
	}
}

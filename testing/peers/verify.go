package main

import (
	"bytes"
	"errors"
	"fmt"
	"math/big"
	"slices"

	"github.com/consensys/gnark-crypto/ecc/bn254"
	"github.com/consensys/gnark-crypto/ecc/bn254/fp"
	"golang.org/x/crypto/sha3"
)

const thresholdPercent = 67

type certificate struct {
	Payload, Digest, Signers, Signature hexBytes
}

// A result is the certificate that a client received for the square of number.
type result struct {
	number      uint64
	index       uint32
	certificate certificate
}

// verify checks the square, the digest, the signers' stake and the aggregate signature. It shares no code with EigenShift: the curve
// arithmetic is gnark-crypto's.
func (r result) verify(operators []operator) error {
	number := new(big.Int).SetUint64(r.number)
	expected := slices.Concat(word(big.NewInt(int64(r.index))), word(number.Mul(number, number)))
	if !bytes.Equal(r.certificate.Payload, expected) {
		return errors.New("wrong payload")
	}
	if !bytes.Equal(r.certificate.Digest, keccak(expected)) {
		return errors.New("wrong digest")
	}

	var aggregateKey bn254.G2Affine
	var signedStake, totalStake big.Int
	for i, operator := range operators {
		totalStake.Add(&totalStake, operator.stake)
		if bitmap := r.certificate.Signers; i/8 < len(bitmap) && bitmap[i/8]>>(i%8)&1 == 1 {
			aggregateKey.Add(&aggregateKey, &operator.key)
			signedStake.Add(&signedStake, operator.stake)
		}
	}
	if signedStake.Mul(&signedStake, big.NewInt(100)).Cmp(totalStake.Mul(&totalStake, big.NewInt(thresholdPercent))) < 0 {
		return errors.New("too little stake")
	}

	var signature bn254.G1Affine
	if _, err := signature.SetBytes(r.certificate.Signature); err != nil {
		return fmt.Errorf("malformed signature: %w", err)
	}
	// e(H(digest), key) = e(signature, generator)
	_, _, _, generator := bn254.Generators()
	points := []bn254.G1Affine{hashToG1(r.certificate.Digest), *signature.Neg(&signature)}
	isValid, err := bn254.PairingCheck(points, []bn254.G2Affine{aggregateKey, generator})
	if err == nil && !isValid {
		return errors.New("wrong signature")
	}
	return err
}

// hashToG1 is EigenLayer's try-and-increment: the first x from the digest upwards for which x³ + 3 has a square root.
func hashToG1(digest []byte) bn254.G1Affine {
	one := fp.One()
	three := fp.NewElement(3)
	// The contracts choose this one of the two roots: the power (p + 1) / 4.
	exponent := new(big.Int).Add(fp.Modulus(), big.NewInt(1))
	exponent.Rsh(exponent, 2)
	var point bn254.G1Affine
	for point.X.SetBytes(digest); ; point.X.Add(&point.X, &one) {
		var square fp.Element
		square.Square(&point.X).Mul(&square, &point.X).Add(&square, &three)
		point.Y.Exp(square, exponent)
		if point.IsOnCurve() {
			return point
		}
	}
}

func keccak(data []byte) []byte {
	hash := sha3.NewLegacyKeccak256()
	hash.Write(data)
	return hash.Sum(nil)
}

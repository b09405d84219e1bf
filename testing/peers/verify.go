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

const (
	thresholdPercent = 67
	chainID          = 31337
	// maxVerified limits the certificates that are verified after each turn.
	maxVerified = 200
)

type certificate struct {
	Payload, Digest, Signers, Signature hexBytes
}

// A result is the certificate that a client received for the square of number.
type result struct {
	number      uint64
	index       uint32
	certificate certificate
	// blockHash is that of the task's reference block. The central aggregator has none.
	blockHash hexBytes
}

// verifySample verifies some of the results. Doing so while tasks run would take CPU time from the nodes.
func verifySample(results []result, operators []operator, s *samples) error {
	// Counting from the end includes the certificate that followed the leader's death.
	for i := len(results) - 1; i >= 0; i -= 1 + len(results)/maxVerified {
		if err := results[i].verify(operators); err != nil {
			return fmt.Errorf("invalid certificate %+v: %w", results[i], err)
		}
		s.verified++
	}
	return nil
}

// verify checks the square, the digest, the signers' stake and the aggregate signature. It shares no code with EigenShift: the curve
// arithmetic is gnark-crypto's.
func (r result) verify(operators []operator) error {
	number := new(big.Int).SetUint64(r.number)
	expected := slices.Concat(word(big.NewInt(int64(r.index))), word(number.Mul(number, number)))
	if !bytes.Equal(r.certificate.Payload, expected) {
		return errors.New("wrong payload")
	}
	if !bytes.Equal(r.certificate.Digest, r.digest(expected)) {
		return errors.New("wrong digest")
	}

	var aggregateKey bn254.G2Affine
	var signedStake big.Int
	for i, operator := range operators {
		if bitmap := r.certificate.Signers; i/8 < len(bitmap) && bitmap[i/8]>>(i%8)&1 == 1 {
			aggregateKey.Add(&aggregateKey, &operator.key)
			signedStake.Add(&signedStake, operator.stake)
		}
	}
	if !reachesThreshold(&signedStake, operators) {
		return errors.New("too little stake")
	}

	var signature bn254.G1Affine
	if _, err := signature.SetBytes(r.certificate.Signature); err != nil {
		return fmt.Errorf("malformed signature: %w", err)
	}
	return checkSignature(hashToG1(r.certificate.Digest), signature, aggregateKey)
}

// digest returns the SDKs' task digest. Without a block, it returns the hash of the payload, which the central aggregator's operators sign.
func (r result) digest(payload []byte) []byte {
	if r.blockHash == nil {
		return keccak(payload)
	}
	serviceManager, _ := new(big.Int).SetString(serviceManagerAddress, 0)
	request := word(new(big.Int).SetUint64(r.number))
	index := word(big.NewInt(int64(r.index)))
	return keccak(slices.Concat(word(big.NewInt(chainID)), word(serviceManager), index, keccak(request), r.blockHash, keccak(payload)))
}

func reachesThreshold(signed *big.Int, operators []operator) bool {
	var total big.Int
	for _, operator := range operators {
		total.Add(&total, operator.stake)
	}
	return new(big.Int).Mul(signed, big.NewInt(100)).Cmp(total.Mul(&total, big.NewInt(thresholdPercent))) >= 0
}

// checkSignature checks that e(message, key) = e(signature, generator).
func checkSignature(message, signature bn254.G1Affine, key bn254.G2Affine) error {
	_, _, _, generator := bn254.Generators()
	points := []bn254.G1Affine{message, *signature.Neg(&signature)}
	isValid, err := bn254.PairingCheck(points, []bn254.G2Affine{key, generator})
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

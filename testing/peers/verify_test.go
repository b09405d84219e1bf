package main

import (
	"encoding/hex"
	"math/big"
	"slices"
	"strings"
	"testing"
)

// operatorKeys are the G2 keys of examples/price-oracle/keys, in the registry's order.
var operatorKeys = []string{
	"058c90b565567d75f7bb379f011b580d8f6a088af01f4781706912b34177e2191023cb9044dd1a454ad55ef68d2e54c2853d5d19406f053ae16dcbc4aac66a24" +
		"1b3cdf1218df4b0de02625b1213b4d076cda581ae33271102632303657b2c33c11bc80faf7e930efa610d2d39a96bb17ead54b746c3ed81376d943080d554db2",
	"1137a2e915919fdf62eaa0902604e4c3d7833d47b196e69b2b6f71c3310b721a0a11df4d506cc53151ba8eb4465a8458ff6fd367b1509408ea6909a9f17eb46d" +
		"19cc86786494668495c1b067d4b4e4a02cad2ef072440bfac3c3a9d69b86705525110ea102c7062fb48ebb91a3d134a3288fb715c532ba642d6640a7639f7226",
	"176fa90c28ef0b5898d5dc84359858e8fb6eccf72c52fd6b73806cac7f45884a001b88e953b9d212866aa28e34b050c9b4e97c6a53b0860bfd340de6f9328272" +
		"2fa4fa9f77afa11b22a0505282cae81db3833bbed30ee562f44690452290291023670b0693b94f2a1465cd8ec9dcc430fe21b18b82330ebaa92a8834b2a56416",
	"0e782206381696ca202505c2e3ddfcf55e3006ee12c6c77a662a4eedbbac85a00bdb390379897b07ac9abe6245203af6437e7a7935f1bb9df8988bcb67d6df28" +
		"1a278d0fb14e2c38f9d3aeea5c58af769cb8e7458444ef90a3f4bfe5f8d157ab2f068597b1bee81afe21bd777cc37c3ba36ed2d8a1af76428a46cf480c22150e",
}

func decode(t *testing.T, text string) []byte {
	t.Helper()
	data, err := hex.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// recordedResult returns a result that four nodes have certified.
func recordedResult(t *testing.T) result {
	return result{number: 12, index: 11, certificate: certificate{
		Payload: slices.Concat(word(big.NewInt(11)), word(big.NewInt(144))),
		Digest:  decode(t, "a68088714d86d5674588bcef651fc932791a84fcac324c3a8a4e074beb7e7f7d"),
		Signers: hexBytes{0b1110},
		Signature: decode(t, "1289714f1c361bd0d3c97edd823bc4b0ab710c0182d624baf2414c9dd964287b"+
			"05c2edca4a1fb26a9099b6a43819063fc556556543f28e82bee850ead587863f"),
	}}
}

func TestOnlyAnUnchangedCertificatePasses(t *testing.T) {
	operators := make([]operator, len(operatorKeys))
	for i, key := range operatorKeys {
		operators[i].stake = big.NewInt(100)
		if _, err := operators[i].key.SetBytes(decode(t, key)); err != nil {
			t.Fatal(err)
		}
	}
	cases := []struct {
		name    string
		change  func(*result)
		failure string
	}{
		{"unchanged", func(*result) {}, ""},
		{"another number", func(r *result) { r.number++ }, "wrong payload"},
		{"another digest", func(r *result) { r.certificate.Digest[0]++ }, "wrong digest"},
		{"two signers", func(r *result) { r.certificate.Signers[0] = 0b0110 }, "too little stake"},
		{"no signers", func(r *result) { r.certificate.Signers = nil }, "too little stake"},
		{"other signers", func(r *result) { r.certificate.Signers[0] = 0b0111 }, "wrong signature"},
		{"not on the curve", func(r *result) { r.certificate.Signature[63]++ }, "malformed signature"},
		{"point at infinity", func(r *result) { clear(r.certificate.Signature) }, "wrong signature"},
		{"replayed for another task", func(r *result) {
			r.index++
			r.certificate.Payload[wordBytes-1]++
			r.certificate.Digest = keccak(r.certificate.Payload)
		}, "wrong signature"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			r := recordedResult(t)
			c.change(&r)
			// The end of a turn is where a wrong certificate fails the run.
			cluster := eigenShiftCluster{operators: operators, results: []result{r}}
			err := cluster.finish(&samples{})
			if (err == nil) != (c.failure == "") || err != nil && !strings.Contains(err.Error(), c.failure) {
				t.Errorf("got %v, expected %q", err, c.failure)
			}
		})
	}
}

func TestTheDigestOfANodesResultCoversItsTask(t *testing.T) {
	r := recordedResult(t)
	r.blockHash = word(big.NewInt(100))
	// The Python SDK's hash function gives this value.
	if got := hex.EncodeToString(r.digest(r.certificate.Payload)); got != "3ae8831ecbd72bf63b3ce2cd552e5d23aac2201c8131cbdfdaa3591e7dacf2be" {
		t.Errorf("got %s", got)
	}
}

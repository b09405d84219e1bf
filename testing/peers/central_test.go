package main

import (
	"math/big"
	"testing"
)

func TestOnlyValidResponsesCountTowardACertificate(t *testing.T) {
	task := CentralTask{Index: 7, Number: 12}
	var operators []operator
	var secrets []*big.Int
	for i := range clusterSize {
		secrets = append(secrets, big.NewInt(int64(1000+i)))
		operators = append(operators, operator{stake: big.NewInt(1)})
		operators[i].key.ScalarMultiplicationBase(secrets[i])
	}
	respond := func(signer int, task CentralTask) (response CentralResponse) {
		if err := (centralOperator{secrets[signer]}).Respond(task, &response); err != nil {
			t.Fatal(err)
		}
		return response
	}
	valid := respond(2, task)
	other := respond(2, CentralTask{Index: 7, Number: 13})
	cases := []struct {
		name     string
		signer   int
		response CentralResponse
	}{
		{"another operator's signature", 2, respond(3, task)},
		{"the signature of another result", 2, CentralResponse{valid.Payload, other.Signature}},
		{"a valid signature for another result", 2, other},
		{"a malformed signature", 2, CentralResponse{valid.Payload, valid.Signature[:5]}},
		{"the point at infinity", 2, CentralResponse{valid.Payload, make([]byte, 64)}},
		{"a repeated response", 1, respond(1, task)},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			votes := tally{operators: operators, digests: map[string]*partialCertificate{}}
			if votes.add(0, respond(0, task)) != nil || votes.add(1, respond(1, task)) != nil || votes.add(c.signer, c.response) != nil {
				t.Fatal("certified with two valid responses")
			}
			certified := votes.add(3, respond(3, task))
			if certified == nil || certified.Signers[0] != 0b1011 {
				t.Fatalf("got %+v", certified)
			}
			if err := (result{number: task.Number, index: task.Index, certificate: *certified}).verify(operators); err != nil {
				t.Error(err)
			}
		})
	}
}

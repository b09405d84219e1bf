package main

import (
	"context"
	"encoding/json"
	"errors"
	"math/big"
	"net"
	"net/http"
	netrpc "net/rpc"
	"slices"
	"sync/atomic"

	"github.com/consensys/gnark-crypto/ecc/bn254"
)

// The subcommands with which this program runs as the central aggregator, or as one of its operators.
const (
	centralAggregatorCommand = "central-aggregator"
	centralOperatorCommand   = "central-operator"
)

// CentralTask is what the aggregator sends to each operator. net/rpc needs exported types.
type CentralTask struct {
	Index  uint32
	Number uint64
}

// CentralResponse is an operator's signed response.
type CentralResponse struct {
	Payload, Signature []byte
}

type centralOperator struct {
	secret *big.Int
}

// Respond squares the number, and signs the same payload as incredible-squaring.
func (o centralOperator) Respond(task CentralTask, response *CentralResponse) error {
	number := new(big.Int).SetUint64(task.Number)
	payload := slices.Concat(word(big.NewInt(int64(task.Index))), word(number.Mul(number, number)))
	point := hashToG1(keccak(payload))
	signature := point.ScalarMultiplication(&point, o.secret).RawBytes()
	*response = CentralResponse{Payload: payload, Signature: signature[:]}
	return nil
}

func runCentralOperator(arguments []string) error {
	if len(arguments) != 2 {
		return errors.New("usage: " + centralOperatorCommand + " ADDRESS SECRET")
	}
	secret, ok := new(big.Int).SetString(arguments[1], 10)
	if !ok {
		return errors.New("the secret must be a decimal number")
	}
	if err := netrpc.RegisterName("Operator", centralOperator{secret}); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", arguments[0])
	if err != nil {
		return err
	}
	netrpc.Accept(listener)
	return errors.New("the listener has failed")
}

// A tally collects the responses to one task, by digest: the aggregator does not know the correct result.
type tally struct {
	operators []operator
	digests   map[string]*partialCertificate
}

type partialCertificate struct {
	point, signature bn254.G1Affine
	signers          byte
	stake            big.Int
}

// add verifies a response with a pairing, and counts it if it is valid. It returns a certificate once the threshold is reached.
func (t *tally) add(signer int, response CentralResponse) *certificate {
	digest := keccak(response.Payload)
	partial := t.digests[string(digest)]
	if partial == nil {
		partial = &partialCertificate{point: hashToG1(digest)}
		t.digests[string(digest)] = partial
	}
	var signature bn254.G1Affine
	if _, err := signature.SetBytes(response.Signature); err != nil || partial.signers>>signer&1 == 1 {
		return nil
	}
	if checkSignature(partial.point, signature, t.operators[signer].key) != nil {
		return nil
	}
	partial.signature.Add(&partial.signature, &signature)
	partial.signers |= 1 << signer
	if !reachesThreshold(partial.stake.Add(&partial.stake, t.operators[signer].stake), t.operators) {
		return nil
	}
	aggregate := partial.signature.RawBytes()
	return &certificate{Payload: response.Payload, Digest: digest, Signers: hexBytes{partial.signers}, Signature: aggregate[:]}
}

// centralAggregator follows eigensdk-go: a goroutine for each task verifies the responses as they arrive, and ignores those that
// follow the threshold. It stores nothing.
type centralAggregator struct {
	operators   []operator
	connections []*netrpc.Client
	lastIndex   atomic.Uint32
}

func (a *centralAggregator) certify(ctx context.Context, task CentralTask) (*certificate, error) {
	done := make(chan *netrpc.Call, len(a.connections))
	responses := make([]CentralResponse, len(a.connections))
	var calls []*netrpc.Call
	for i, connection := range a.connections {
		calls = append(calls, connection.Go("Operator.Respond", task, &responses[i], done))
	}
	t := tally{operators: a.operators, digests: map[string]*partialCertificate{}}
	for range calls {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case call := <-done:
			if signer := slices.Index(calls, call); call.Error == nil {
				if certified := t.add(signer, responses[signer]); certified != nil {
					return certified, nil
				}
			}
		}
	}
	return nil, errors.New("too little stake has signed one result")
}

// ServeHTTP takes a number, and replies with the certificate of its square.
func (a *centralAggregator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	task := CentralTask{Index: a.lastIndex.Add(1)}
	if err := json.NewDecoder(r.Body).Decode(&task.Number); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	certified, err := a.certify(r.Context(), task)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	// A failure means that the client has left.
	_ = json.NewEncoder(w).Encode(taskStatus{Index: task.Index, Certificates: []certificate{*certified}})
}

func runCentralAggregator(arguments []string) error {
	if len(arguments) != 1+2*clusterSize {
		return errors.New("usage: " + centralAggregatorCommand + " ADDRESS, then ADDRESS PUBLIC-KEY for each operator")
	}
	a := &centralAggregator{}
	for pair := range slices.Chunk(arguments[1:], 2) {
		connection, err := netrpc.Dial("tcp", pair[0])
		if err != nil {
			return err
		}
		var key hexBytes
		if err := key.UnmarshalText([]byte(pair[1])); err != nil {
			return err
		}
		signer := operator{stake: big.NewInt(1)}
		if _, err := signer.key.SetBytes(key); err != nil {
			return err
		}
		a.operators = append(a.operators, signer)
		a.connections = append(a.connections, connection)
	}
	return http.ListenAndServe(arguments[0], a)
}

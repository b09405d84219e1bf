package avs

import (
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"

	"eigenshift/abi"
	lifecycle "eigenshift/internal/wit/eigenshift_avs_task_lifecycle"
	wire "eigenshift/internal/wit/eigenshift_avs_types"
)

type square struct {
	Index   uint32
	Squared *big.Int
}

type squaring struct {
	Defaults[uint64, square]
	fail      func() error
	extension []byte
}

func (squaring) Describe() Descriptor { return Descriptor{Name: "squaring\xff", Schema: "a square"} }

func (s squaring) Respond(task Task[uint64]) ([]square, error) {
	if s.fail != nil {
		return nil, s.fail()
	}
	return []square{{task.Index, new(big.Int).SetUint64(task.Request * task.Request)}}, nil
}

func (squaring) Digest(task Task[uint64], response square) Hash { return TaskDigest(task, response) }

func (s squaring) Extension(Task[uint64], square) []byte { return s.extension }

func (squaring) Check(task Task[uint64], _ Peer, response square) error {
	switch {
	case response.Index != task.Index:
		return Reject("wrong-task", "the response is for task %d", response.Index)
	case response.Squared.Sign() == 0:
		return errors.New("zero")
	}
	return nil
}

var (
	twelve = abi.MustEncode(uint64(12))
	answer = abi.MustEncode(uint32(7), uint64(144))
)

// answerDigest is the golden digest of plugins/templates/incredible-squaring/go.
const answerDigest = "0xa930e07d628f6c29de1aa1a02330c9ba0185aa9003d031ab2e0e302c0618de47"

func hostTask(request []byte) wire.Task {
	return wire.Task{
		Index:          7,
		Request:        request,
		Service:        wire.Service{ServiceManager: make([]byte, 20)},
		ReferenceBlock: wire.BlockId{Hash: make([]byte, 32)},
	}
}

func verify(request, payload, extension []byte) (lifecycle.AggregateKey, lifecycle.Rejection) {
	response := lifecycle.PeerResponse{OperatorId: make([]byte, 32), Payload: payload, Extension: extension}
	result := exportOnLeaderProcessTaskResponse(hostTask(request), response)
	return result.Ok(), result.Err()
}

func TestOperatorAndAggregatorComputeRustsDigest(t *testing.T) {
	Register(squaring{extension: []byte{1}})
	payloads := exportOnTaskRequest(hostTask(twelve)).Ok()
	if !reflect.DeepEqual(payloads, [][]byte{answer}) {
		t.Fatalf("got %x", payloads)
	}
	signable := exportOnSubmitTaskToLeader(hostTask(twelve), payloads).Ok()[0]
	if string(signable.Key) != "0" || Hash(signable.Digest).String() != answerDigest || len(signable.Extension) != 1 {
		t.Errorf("got %v", signable)
	}
	want := lifecycle.AggregateKey{TaskIndex: 7, Key: signable.Key, Digest: signable.Digest}
	if got, rejection := verify(twelve, signable.Payload, signable.Extension); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, rejection, want)
	}
}

func TestInvalidResponsesGetRustsCodes(t *testing.T) {
	Register(squaring{})
	for _, c := range []struct {
		code                        string
		request, payload, extension []byte
	}{
		{"invalid-task", twelve[:31], answer, nil},
		{"malformed", twelve, nil, nil},
		{"malformed", twelve, abi.MustEncode(uint64(1<<32), uint64(144)), nil},
		{"non-canonical", twelve, append(answer[:64:64], 0), nil},
		{"malformed-extension", twelve, answer, []byte{0}},
		{"wrong-task", twelve, abi.MustEncode(uint32(8), uint64(144)), nil},
		{"rejected", twelve, abi.MustEncode(uint32(7), uint64(0)), nil},
	} {
		if _, got := verify(c.request, c.payload, c.extension); got.Code != c.code {
			t.Errorf("got %v; want %s", got, c.code)
		}
	}
}

func TestAnOperatorSignsNeitherTwoResponsesWithOneKeyNorANonCanonicalOne(t *testing.T) {
	Register(squaring{})
	for want, payloads := range map[string][][]byte{
		`two responses have the key "0": give each its own key`:        {answer, answer},
		"the operator's own response is not in its canonical encoding": {append(answer[:64:64], 0)},
	} {
		if got := exportOnSubmitTaskToLeader(hostTask(twelve), payloads).Err(); got != wire.MakeTaskErrorOther(want) {
			t.Errorf("got %v; want %s", got, want)
		}
	}
}

func TestEachKindOfErrorReachesTheHost(t *testing.T) {
	for want, err := range map[wire.TaskError]error{
		wire.MakeTaskErrorInvalidTask("no 12"):     InvalidTask("no %d", 12),
		wire.MakeTaskErrorNotApplicable("not me"):  NotApplicable("not me"),
		wire.MakeTaskErrorRetryAfterMs(2):          fmt.Errorf("wrapped: %w", RetryAfter(1001*time.Microsecond, nil)),
		wire.MakeTaskErrorRetryAfterMs(0):          RetryAfter(-time.Hour, nil),
		wire.MakeTaskErrorRetryAfterMs(1<<32 - 1):  RetryAfter(1<<63-1, nil),
		wire.MakeTaskErrorOther("service is down"): errors.New("service is down"),
	} {
		Register(squaring{fail: func() error { return err }})
		if got := exportOnTaskRequest(hostTask(twelve)).Err(); got != want {
			t.Errorf("got %v; want %v", got, want)
		}
	}
	if got := exportOnTaskRequest(hostTask(nil)).Err(); got.Tag() != wire.TaskError_InvalidTask {
		t.Errorf("without a request: got %v", got)
	}
	Register(squaring{fail: func() error { panic("no price") }})
	if got := exportOnTaskRequest(hostTask(twelve)).Err().Other(); !strings.HasPrefix(got, "panic: no price (") {
		t.Errorf("after a panic: got %s", got)
	}
}

func TestTheDescriptorIsUTF8(t *testing.T) {
	Register(squaring{})
	if got := exportDescribe().Name; got != "squaring\uFFFD" {
		t.Errorf("got %q", got)
	}
}

type onlyMarshals uint8

func (onlyMarshals) MarshalBinary() ([]byte, error) { return nil, nil }

func TestATypeChoosesItsEncodingWithBothMethods(t *testing.T) {
	if got, err := Encode(Raw("215")); err != nil || string(got) != "215" {
		t.Errorf("got %q, %v", got, err)
	}
	if got, err := Decode[Raw]([]byte("215")); err != nil || string(got) != "215" {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := Encode(onlyMarshals(1)); err == nil {
		t.Error("a type with one method was encoded")
	}
}

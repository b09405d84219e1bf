package observe

import (
	"bytes"
	"reflect"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
	types "eigenshift/internal/wit/eigenshift_avs_types"
	wire "eigenshift/internal/wit/eigenshift_observation_observer"
)

type clock struct{}

func (clock) Observe(question Question[uint8]) (uint8, error) {
	return question.Request + uint8(question.ReferenceTime.Unix()), nil
}

func (clock) Combine(_ avs.Task[uint8], seen []Observation[uint8]) ([]uint8, error) {
	median, err := Median(seen)
	return []uint8{median}, err
}

var (
	service = types.Service{ServiceManager: make([]byte, 20)}
	block   = types.BlockId{Hash: make([]byte, 32)}
)

func word(number uint16) []byte { return abi.MustEncode(number) }

func TestAnObservationIsEncodedAndABadRequestIsInvalid(t *testing.T) {
	Register(clock{})
	question := wire.Question{Request: word(2), Service: service, ReferenceBlock: block, ReferenceTime: 40}
	if got := exportObserve(question); !bytes.Equal(got.Ok(), word(42)) {
		t.Errorf("got %v; want 42", got)
	}
	question.Request = nil
	if got := exportObserve(question); got.Err().Tag() != types.TaskError_InvalidTask {
		t.Errorf("got %v; want an invalid task", got)
	}
}

func TestCombineSkipsMalformedAndNonCanonicalValues(t *testing.T) {
	Register(clock{})
	observed := func(value []byte, stake uint16) wire.Observation {
		return wire.Observation{OperatorId: make([]byte, 32), Stakes: [][]byte{word(stake)}, Value: value}
	}
	got := exportCombine(types.Task{Request: word(0), Service: service, ReferenceBlock: block}, []wire.Observation{
		observed(word(1), 1), observed(word(5), 2), observed(nil, 9), observed(word(256), 9), observed(append(word(2), 0), 9),
	})
	if !reflect.DeepEqual(got.Ok(), [][]byte{word(5)}) {
		t.Errorf("got %v; want 5", got)
	}
}

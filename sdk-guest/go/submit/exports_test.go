package submit

import (
	"errors"
	"math/big"
	"reflect"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_task_submission"
	types "eigenshift/internal/wit/eigenshift_avs_types"
)

type submitter struct{ err error }

func (s submitter) Submit(_ avs.Task[avs.Raw], all []Certificate[uint8], _ bool, _ avs.BlockID) (avs.Transaction, error) {
	return avs.Transaction{Data: all[0].Proof, Value: big.NewInt(int64(all[0].Response))}, s.err
}

func (s submitter) IsAnswered(_ avs.Task[avs.Raw], block avs.BlockID) (bool, error) {
	return block.Number == 9, s.err
}

var (
	five  = abi.MustEncode(uint8(5))
	block = wire.BlockId{Number: 9, Hash: make([]byte, 32)}
	task  = wire.Task{Service: types.Service{ServiceManager: make([]byte, 20)}, ReferenceBlock: wire.BlockId{Hash: block.Hash}}
)

func decide(payload []byte, err error) wit.Result[wire.Decision, wire.SubmissionError] {
	Register(submitter{err})
	return exportSubmit(task, []wire.Certificate{{Payload: payload, Digest: block.Hash, Proof: []byte{1}}}, false, block)
}

func TestEachDecisionReachesTheHost(t *testing.T) {
	for err, want := range map[error]wire.Decision{
		nil:              wire.MakeDecisionSubmit(wire.Transaction{To: make([]byte, 20), Data: []byte{1}, Value: five}),
		ErrNotYet:        wire.MakeDecisionNotYet(),
		Fail("too late"): wire.MakeDecisionFail("too late"),
	} {
		if got := decide(five, err); got.IsErr() || !reflect.DeepEqual(got.Ok(), want) {
			t.Errorf("got %v; want %v", got, want)
		}
	}
}

func TestErrorsAndNonCanonicalResponsesGiveNoDecision(t *testing.T) {
	if got := decide(five, chain.ErrUnavailable).Err(); got != wire.MakeSubmissionErrorRetryAfterMs(1000) {
		t.Errorf("got %v; want a retry", got)
	}
	want := wire.MakeSubmissionErrorOther("a certificate's response is not in its canonical encoding")
	if got := decide(append(five[:32:32], 0), nil).Err(); got != want {
		t.Errorf("got %v; want %v", got, want)
	}
}

func TestIsAnsweredSeesTheNewestBlock(t *testing.T) {
	Register(submitter{})
	if got := exportIsAnswered(task, block); !got.Ok() {
		t.Errorf("got %v; want true", got)
	}
	Register(submitter{errors.New("broken")})
	if got := exportIsAnswered(task, block).Err(); got != wire.MakeSubmissionErrorOther("broken") {
		t.Errorf("got %v; want the error", got)
	}
}

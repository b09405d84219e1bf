package logic

import (
	"maps"
	"math/big"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/sharedstate"
)

var (
	alice = avs.Address{19: 1}
	bob   = avs.Address{19: 2}
)

func awardedEvent(account avs.Address, points uint64) avs.Log {
	return avs.Log{Topics: []avs.Hash{awarded.Topic, avs.Hash(abi.MustEncode(account))}, Data: abi.MustEncode(points)}
}

func expect(t *testing.T, want map[avs.Address]uint64, events ...avs.Log) {
	t.Helper()
	scores := sharedstate.InMemory[avs.Address, *big.Int](100)
	if err := Step(events, scores); err != nil {
		t.Fatal(err)
	}
	got := map[avs.Address]uint64{}
	err := scores.ForEach(func(account avs.Address, score *big.Int) error {
		got[account] = score.Uint64()
		return nil
	})
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestPointsAddUpAndAScoreOfZeroIsNotStored(t *testing.T) {
	expect(t, map[avs.Address]uint64{alice: 12}, awardedEvent(alice, 5), awardedEvent(bob, 0), awardedEvent(alice, 7))
}

func TestHalvingRoundsDownAndRemovesScoresOfZero(t *testing.T) {
	halving := avs.Log{Topics: []avs.Hash{halved.Topic}}
	expect(t, map[avs.Address]uint64{bob: 3}, awardedEvent(alice, 1), awardedEvent(bob, 7), halving)
}

func TestOtherAndMalformedEventsAreIgnored(t *testing.T) {
	withoutData := avs.Log{Topics: awardedEvent(alice, 1).Topics}
	expect(t, nil, withoutData, avs.Log{}, avs.Log{Topics: []avs.Hash{abi.Topic("Paused()")}})
}

func TestAnEventWithTheSameSignatureAndOtherIndexedFieldsIsSkipped(t *testing.T) {
	event := awardedEvent(alice, 1)
	event.Topics = append(event.Topics, avs.Hash(event.Data))
	expect(t, nil, event)
}

// Package logic folds the events of the contract Scores into the shared state.
package logic

import (
	"errors"
	"math/big"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/sharedstate"
)

// Scores has each account's score. A score of 0 is not stored.
type Scores = sharedstate.Map[avs.Address, *big.Int]

var (
	awarded = abi.Topic("Awarded(address,uint128)")
	halved  = abi.Topic("Halved()")
)

// Step does the AVS's work. Change this function first. The host chooses how many events a call gets, so the scores
// must not depend on that. An error stops the state at this step, so skip the events that you cannot use.
func Step(events []avs.Log, scores *Scores) error {
	for _, event := range events {
		var err error
		switch {
		case len(event.Topics) == 2 && event.Topics[0] == awarded:
			err = award(event, scores)
		case len(event.Topics) == 1 && event.Topics[0] == halved:
			err = halve(scores)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func award(event avs.Log, scores *Scores) error {
	var account avs.Address
	var points *big.Int
	// Each indexed field is a topic. The data has the other fields.
	if err := errors.Join(abi.Decode(event.Topics[1][:], &account), abi.Decode(event.Data, &points)); err != nil {
		return err
	}
	score, ok, err := scores.Get(account)
	if err != nil {
		return err
	}
	if !ok {
		score = new(big.Int)
	}
	return store(scores, account, score.Add(score, points))
}

func halve(scores *Scores) error {
	return scores.ForEach(func(account avs.Address, score *big.Int) error {
		return store(scores, account, score.Rsh(score, 1))
	})
}

func store(scores *Scores, account avs.Address, score *big.Int) error {
	if score.Sign() == 0 {
		return scores.Delete(account)
	}
	return scores.Set(account, score)
}

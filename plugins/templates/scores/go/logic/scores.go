// Package logic folds the events of the contract Scores into the shared state.
package logic

import (
	"math/big"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/sharedstate"
)

// Scores has each account's score. A score of 0 is not stored.
type Scores = sharedstate.Map[avs.Address, *big.Int]

var (
	awarded = abi.MustEvent[struct {
		Account avs.Address `event:"indexed"`
		Points  *big.Int    `sol:"uint128"`
	}]("Awarded")
	halved = abi.MustEvent[struct{}]("Halved")
)

// Step does the AVS's work. Change this function first. The host chooses how many events a call gets, so the scores
// must not depend on that. An error stops the state at this step, so skip the events that you cannot use.
func Step(events []avs.Log, scores *Scores) error {
	for _, event := range events {
		var err error
		if fields, ok := awarded.Decode(event); ok {
			err = award(scores, fields.Account, fields.Points)
		} else if _, ok := halved.Decode(event); ok {
			err = halve(scores)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func award(scores *Scores, account avs.Address, points *big.Int) error {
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

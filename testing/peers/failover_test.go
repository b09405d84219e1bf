package main

import (
	"errors"
	"testing"
	"time"
)

func TestAnOutageLastsUntilTheLastOpenTaskEnds(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(100+seconds, 0) }
	spans := []span{
		{at(-2), at(-1), nil},               // Ended before the kill.
		{at(-1), at(1), nil},                // Needed nothing more from the leader.
		{at(-1), at(7), nil},                // Open for longest.
		{at(1), at(2), errors.New("reset")}, // Lost, and not a result.
		{at(2), at(3), nil},                 // The first result.
		{at(4), at(9), nil},                 // Started after the first result.
	}
	got, err := summarize(spans, at(0), at(0))
	if expected := (outage{first: 3 * time.Second, last: 7 * time.Second, tasks: 4, lost: 1}); err != nil || got != expected {
		t.Errorf("got %+v, %v, expected %+v", got, err, expected)
	}
	if _, err := summarize(spans[:4], at(0), at(0)); err == nil {
		t.Error("an outage without a new result has ended")
	}
}

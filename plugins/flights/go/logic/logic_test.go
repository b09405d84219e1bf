package logic

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/onchain"

	"example.com/flights/bindings"
)

var replies = map[string]string{
	"/flights/LH400": `{"arrival":{"delay":135},"note":"fog"}`,
	"/flights/CX1":   `{"arrival":null}`,
	"/flights/EARLY": `{"arrival":{"delay":-5}}`,
	"/flights/EMPTY": `{"arrival":{}}`,
}

func claim(t *testing.T, flights ...string) (bindings.Verdict, error) {
	host := avstest.NewHost(t)
	host.Config["service"] = "http://127.0.0.1:8700"
	host.Secrets["api-key"] = "key\n"
	host.HTTP = http.HandlerFunc(func(w http.ResponseWriter, query *http.Request) {
		body, ok := replies[query.URL.Path]
		if !ok || query.Header.Get("X-Api-Key") != "key" {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprint(w, body)
	})
	var request bindings.Claim
	for _, flight := range flights {
		request.Legs = append(request.Legs, bindings.Leg{Flight: flight})
	}
	return Respond(request, onchain.Context{})
}

func TestEachLegHasItsDelayAndACancellationCountsAsADay(t *testing.T) {
	got, err := claim(t, "LH400", "CX1")
	if err != nil || !slices.Equal(got.Delays, []uint32{135, 1440}) || got.Note != "fog" {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestAMalformedFlightIsInvalidAndAFailureOfTheServiceIsRetried(t *testing.T) {
	for flight, isInvalid := range map[string]bool{"": true, "A/B": true, "X1": false, "EARLY": false, "EMPTY": false} {
		if _, err := claim(t, flight); err == nil || errors.Is(err, avs.ErrInvalidTask) != isInvalid {
			t.Errorf("%q: got %v", flight, err)
		}
	}
}

package logic

import (
	"errors"
	"fmt"
	"net/http"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/onchain"

	"example.com/onchain-weather-go/bindings"
)

var request = bindings.Request{Station: 42}

// observeReply runs Observe against a service that demands the API key, and sends this reply for station 42.
func observeReply(t *testing.T, status int, body string) (Tenths, error) {
	service := http.NewServeMux()
	service.HandleFunc("GET /stations/42", func(w http.ResponseWriter, query *http.Request) {
		if got := query.Header.Get("Authorization"); got != "Bearer key" {
			t.Errorf("got the authorization %q", got)
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	})
	host := avstest.NewHost(t)
	host.HTTP = service
	host.Secrets = map[string]string{"api-key": "key\n"}
	return Observe(request, onchain.Context{})
}

func TestAnOperatorQueriesTheServiceWithItsAPIKey(t *testing.T) {
	if got, err := observeReply(t, 200, `{"station":42,"tenths":-31}`); err != nil || got.Number != -31 {
		t.Errorf("got %v, %v; want -31", got, err)
	}
}

func TestAnUnknownStationIsInvalidAndOtherFailuresAreRetried(t *testing.T) {
	if _, err := observeReply(t, 404, ""); !errors.Is(err, avs.ErrInvalidTask) {
		t.Errorf("404: got %v; want an invalid task", err)
	}
	for body, status := range map[string]int{`{"tenths":1}`: 503, "warm": 200, "{}": 200, `{"tenths":32768}`: 200} {
		if _, err := observeReply(t, status, body); err == nil || errors.Is(err, avs.ErrInvalidTask) {
			t.Errorf("%d %s: got %v; want a retryable error", status, body, err)
		}
	}
}

func TestOnlyValidJSONWithTheExactKeyIsATemperature(t *testing.T) {
	if got, err := observeReply(t, 200, `{ "tenths": 1 , "Tenths": 2 }`); err != nil || got.Number != 1 {
		t.Errorf("got %v, %v; want 1", got, err)
	}
	for _, body := range []string{`{"TENTHS":1}`, `{"tenths":1}x`, `{"tenths":"1"}`, `{"tenths":null}`, "null"} {
		if got, err := observeReply(t, 200, body); err == nil {
			t.Errorf("%s: got %v; want an error", body, got)
		}
	}
}

func TestOneOutlierDoesNotMoveTheResult(t *testing.T) {
	seen := avstest.Observations([]Tenths{{Number: -31}, {Number: -29}, {Number: 9000}, {Number: -30}}...)
	if got, err := Combine(request, seen, onchain.Context{}); err != nil || got.Tenths != -30 {
		t.Errorf("got %v, %v; want -30", got, err)
	}
}

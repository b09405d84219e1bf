package logic

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
)

var request = Request{Index: 4, CreatedBlock: 9, Station: 42}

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
	return Plugin{}.Observe(avstest.Question(request))
}

func TestAnOperatorQueriesTheServiceWithItsAPIKey(t *testing.T) {
	if got, err := observeReply(t, 200, `{"station":42,"tenths":-31}`); err != nil || got != -31 {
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
	if got, err := observeReply(t, 200, `{ "tenths": 1 , "Tenths": 2 }`); err != nil || got != 1 {
		t.Errorf("got %v, %v; want 1", got, err)
	}
	for _, body := range []string{`{"TENTHS":1}`, `{"tenths":1}x`, `{"tenths":"1"}`, `{"tenths":null}`, "null"} {
		if got, err := observeReply(t, 200, body); err == nil {
			t.Errorf("%s: got %v; want an error", body, got)
		}
	}
}

func TestOneOutlierDoesNotMoveTheResult(t *testing.T) {
	got, err := Plugin{}.Combine(avstest.Task(4, request), avstest.Observations[Tenths](-31, -29, 9000, -30))
	if want := []Response{{TaskIndex: 4, Tenths: -30}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestAResponseToAnotherTaskIsRejected(t *testing.T) {
	for index, valid := range map[uint32]bool{4: true, 5: false} {
		if err := (Plugin{}).Check(avstest.Task(4, request), avs.Peer{}, Response{TaskIndex: index}); (err == nil) != valid {
			t.Errorf("a response to task %d: got %v", index, err)
		}
	}
}

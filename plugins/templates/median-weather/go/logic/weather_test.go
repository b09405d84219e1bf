package logic

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"eigenshift/avs"
	"eigenshift/avstest"
)

var request = Request{Station: 42}

// observeReply runs Observe against a service that sends this reply for station 42.
func observeReply(t *testing.T, status int, body string) (Tenths, error) {
	service := http.NewServeMux()
	service.HandleFunc("GET /stations/42", func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	})
	avstest.NewHost(t).HTTP = service
	return Plugin{}.Observe(avstest.Question(request))
}

func TestAnOperatorReportsTheValueOfTheService(t *testing.T) {
	if got, err := observeReply(t, 200, "-31\n"); err != nil || got.Number != -31 {
		t.Errorf("got %v, %v; want -31", got, err)
	}
}

func TestAFailureOfTheServiceGivesNoObservation(t *testing.T) {
	for body, status := range map[string]int{"215": 503, "warm": 200, "32768": 200} {
		if got, err := observeReply(t, status, body); err == nil {
			t.Errorf("%d %s: got %v; want an error", status, body, got)
		}
	}
}

func TestOneOutlierDoesNotMoveTheResult(t *testing.T) {
	seen := avstest.Observations([]Tenths{{Number: -31}, {Number: -29}, {Number: 9000}, {Number: -30}}...)
	got, err := Plugin{}.Combine(avstest.Task(4, request), seen)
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

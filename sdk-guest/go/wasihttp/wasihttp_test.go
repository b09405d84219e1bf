package wasihttp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"eigenshift/avstest"
)

func TestTheDefaultClientReachesTheHostAndFollowsRedirects(t *testing.T) {
	service := http.NewServeMux()
	service.Handle("/old", http.RedirectHandler("/new?city=Bad%20Ems", http.StatusTemporaryRedirect))
	service.HandleFunc("POST /new", func(w http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		fmt.Fprintf(w, "%s %s", request.URL.Query().Get("city"), body)
	})
	avstest.NewHost(t).HTTP = service
	for _, scheme := range []string{"http", "https"} {
		response, err := http.Post(scheme+"://service.invalid/old", "text/plain", strings.NewReader("now"))
		if err != nil {
			t.Fatal(err)
		}
		if body, err := io.ReadAll(response.Body); err != nil || string(body) != "Bad Ems now" {
			t.Errorf("%s: got %q, %v", scheme, body, err)
		}
	}
}

func TestARequestHasSortedHeadersItsTrueLengthAndAValidTarget(t *testing.T) {
	request, _ := http.NewRequest(http.MethodPost, "https://service.invalid?q=Bad Tölz&r=%20", nil)
	request.Header = http.Header{"X-B": {"2", "1"}, "Accept": {"*/*"}, "Connection": {"close"}, "Content-Length": {"9"}}
	got := prepare(request, nil)
	want := []header{{"accept", "*/*"}, {"x-b", "2"}, {"x-b", "1"}, {"content-length", "0"}}
	if !slices.Equal(got.headers, want) || got.target != "/?q=Bad%20T%C3%B6lz&r=%20" {
		t.Errorf("got %v", got)
	}
	if got := prepare(&http.Request{URL: request.URL}, nil); got.method != http.MethodGet || len(got.headers) != 0 {
		t.Errorf("without a method: got %v", got)
	}
}

func TestACanceledOrInvalidRequestIsNotSent(t *testing.T) {
	avstest.NewHost(t).HTTP = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request was sent") })
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	request, _ := http.NewRequestWithContext(canceled, http.MethodGet, "https://service.invalid", nil)
	if _, err := (Transport{}).RoundTrip(request); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v; want canceled", err)
	}
	request, _ = http.NewRequest(http.MethodGet, "ftp://service.invalid", nil)
	if _, err := (Transport{}).RoundTrip(request); !errors.Is(err, errInvalidURL) {
		t.Errorf("got %v; want an invalid URL", err)
	}
}

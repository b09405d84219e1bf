package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestOverloadTellsRefusalsFromClosedConnectionsAndErrors(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("Idempotency-Key") {
		case "0":
			fmt.Fprint(w, `{"task": {"certificates": [{}]}}`)
		case "1":
			w.WriteHeader(http.StatusTooManyRequests)
		case "2":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "3":
			w.WriteHeader(http.StatusInternalServerError)
		default:
			panic(http.ErrAbortHandler)
		}
	}))
	defer node.Close()
	cluster := eigenShiftCluster{members: []*member{{adminURL: node.URL}}}
	var s overloadSamples
	for number := range uint64(5) {
		s.record(cluster.attempt(t.Context(), number), time.Second, unknownDelay, true)
	}
	if s.results != 1 || len(s.refusals) != 2 || s.unanswered != 1 || len(s.closed) != 1 {
		t.Errorf("got %+v", s)
	}
}

func TestTheReplyDelayIncludesTheServersWait(t *testing.T) {
	const wait = 100 * time.Millisecond
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(wait)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer node.Close()
	delay := unknownDelay
	ctx := context.WithValue(t.Context(), replyDelayKey{}, &delay)
	err := callWith(ctx, overloadClients["no-pool"], node.URL, nil, nil, nil)
	if !hasStatus(err, http.StatusServiceUnavailable) || delay < wait/2 {
		t.Errorf("got %v after %v", err, delay)
	}
}

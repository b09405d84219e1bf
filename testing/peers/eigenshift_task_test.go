package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestARequestReturnsItsCertificateWhetherOrNotTheNodeWaits(t *testing.T) {
	const task = `{"index": 7, "phase": "done", "reference_block": {"hash": "0x33"}, "certificates": [{"signers": "0x07"}]}`
	cases := []struct{ name, reply, polled string }{
		{"waits", `{"outcome": "task", "index": 7, "task": ` + task + `}`, ""},
		{"waits after a retry", `{"outcome": "used", "task": ` + task + `}`, ""},
		{"does not wait", `{"outcome": "task", "index": 7}`, task},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			routes := http.NewServeMux()
			routes.HandleFunc("POST "+avsPath+"/tasks", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, c.reply) })
			routes.HandleFunc("GET "+avsPath+"/tasks/7", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, c.polled) })
			node := httptest.NewServer(routes)
			defer node.Close()
			cluster := eigenShiftCluster{members: []*member{{publicURL: node.URL, adminURL: node.URL}}}
			if err := cluster.task(t.Context(), 3); err != nil {
				t.Fatal(err)
			}
			if r := cluster.results[0]; r.index != 7 || len(r.certificate.Signers) != 1 || len(r.blockHash) != 1 {
				t.Errorf("got %+v", r)
			}
		})
	}
}

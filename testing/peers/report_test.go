package main

import (
	"strings"
	"testing"
	"time"
)

func TestOnlyThePhasesThatRanAreReported(t *testing.T) {
	s := samples{lost: 2}
	for latency := 200; latency > 0; latency-- {
		s.idle = append(s.idle, time.Duration(latency)*time.Millisecond)
	}
	var out strings.Builder
	s.print(&out, "etcd", 1)
	expected := "peers_etcd_idle_p50_ms 100.00 ms\npeers_etcd_idle_p99_ms 198.00 ms\npeers_etcd_lost_tasks 2 tasks\n"
	if out.String() != expected {
		t.Errorf("got %q, expected %q", out.String(), expected)
	}
}

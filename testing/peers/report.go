package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"
)

// samples holds a system's measurements from all rounds.
type samples struct {
	idle, load, failover []time.Duration
	loadTime, loadCPU    time.Duration
	// residentBytes has the nodes' total at the end of each load phase.
	residentBytes []int64
	// lost counts the tasks of the idle and load phases that got no result.
	lost     int
	verified int
}

// print writes a line `peers_<system>_<figure> value unit` for each figure of the phases that ran.
func (s *samples) print(out io.Writer, system string, clients int) {
	figure := func(name string, value float64, decimals int, unit string) {
		fmt.Fprintf(out, "peers_%s_%s %.*f %s\n", system, name, decimals, value, unit)
	}
	latency := func(phase string, latencies []time.Duration) {
		figure(phase+"_p50_ms", milliseconds(percentile(latencies, 50)), 2, "ms")
		figure(phase+"_p99_ms", milliseconds(percentile(latencies, 99)), 2, "ms")
	}
	if len(s.idle) > 0 {
		latency("idle", s.idle)
	}
	if tasks := float64(len(s.load)); tasks > 0 {
		figure("load_clients", float64(clients), 0, "clients")
		latency("load", s.load)
		figure("tasks_per_second", tasks/s.loadTime.Seconds(), 0, "1/s")
		figure("cpu_ms_per_task", milliseconds(s.loadCPU)/tasks, 2, "ms")
		figure("rss_mib", float64(percentile(s.residentBytes, 50))/(1<<20), 0, "MiB")
	}
	if len(s.idle)+len(s.load) > 0 {
		figure("lost_tasks", float64(s.lost), 0, "tasks")
	}
	if len(s.failover) > 0 {
		figure("failover_ms", milliseconds(percentile(s.failover, 50)), 0, "ms")
	}
	if s.verified > 0 {
		figure("verified_certificates", float64(s.verified), 0, "certificates")
	}
}

// percentile uses the nearest-rank method. values must not be empty.
func percentile[T cmp.Ordered](values []T, percent int) T {
	return slices.Sorted(slices.Values(values))[(len(values)*percent+99)/100-1]
}

func milliseconds(duration time.Duration) float64 {
	return duration.Seconds() * 1000
}

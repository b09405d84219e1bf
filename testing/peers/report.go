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
	idle, idleEarly, load []time.Duration
	loadTime, loadCPU     time.Duration
	// residentBytes has the nodes' total at the end of each load phase.
	residentBytes []int64
	// lost counts the tasks of the idle and load phases that got no result.
	lost     int
	verified int
	outages  []outage
	overload overloadSamples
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
	if len(s.idleEarly) > 0 {
		latency("early", s.idleEarly)
	}
	if tasks := float64(len(s.load)); tasks > 0 {
		figure("load_clients", float64(clients), 0, "clients")
		latency("load", s.load)
		figure("tasks_per_second", tasks/s.loadTime.Seconds(), 0, "1/s")
		figure("cpu_ms_per_task", milliseconds(s.loadCPU)/tasks, 2, "ms")
		figure("rss_mib", mebibytes(percentile(s.residentBytes, 50)), 0, "MiB")
	}
	if len(s.idle)+len(s.load) > 0 {
		figure("lost_tasks", float64(s.lost), 0, "tasks")
	}
	if len(s.outages) > 0 {
		var first, last []time.Duration
		var tasks, lost int
		for _, o := range s.outages {
			first = append(first, o.first)
			last = append(last, o.last)
			tasks += o.tasks
			lost += o.lost
		}
		figure("failover_first_ms", milliseconds(percentile(first, 50)), 0, "ms")
		figure("failover_last_ms", milliseconds(percentile(last, 50)), 0, "ms")
		figure("failover_last_max_ms", milliseconds(slices.Max(last)), 0, "ms")
		figure("failover_tasks", float64(tasks), 0, "tasks")
		figure("failover_lost_tasks", float64(lost), 0, "tasks")
	}
	if o := s.overload; len(o.recovery) > 0 {
		due := o.results + len(o.refusals) + len(o.closed) + o.unanswered + o.unsent
		figure("overload_offered_per_second", float64(due)/o.duration.Seconds(), 0, "1/s")
		figure("overload_results_per_second", float64(o.timelyResults)/o.duration.Seconds(), 0, "1/s")
		figure("overload_results", float64(o.results), 0, "requests")
		figure("overload_refused", float64(len(o.refusals)), 0, "requests")
		figure("overload_closed", float64(len(o.closed)), 0, "requests")
		figure("overload_unanswered", float64(o.unanswered), 0, "requests")
		figure("overload_unsent", float64(o.unsent), 0, "requests")
		if len(o.refusals) > 0 {
			latency("overload_refusal", o.refusals)
		}
		if len(o.nodeDelays) > 0 {
			latency("overload_node_delay", o.nodeDelays)
		}
		if len(o.closed) > 0 {
			latency("overload_close", o.closed)
		}
		figure("overload_peak_rss_mib", mebibytes(o.peakResidentBytes), 0, "MiB")
		figure("overload_recovery_ms", milliseconds(percentile(o.recovery, 50)), 0, "ms")
	}
	if s.verified > 0 {
		figure("verified_certificates", float64(s.verified), 0, "certificates")
	}
}

// percentile uses the nearest-rank method. values must not be empty.
func percentile[T cmp.Ordered](values []T, percent int) T {
	return slices.Sorted(slices.Values(values))[(len(values)*percent+99)/100-1]
}

func mebibytes(bytes int64) float64 {
	return float64(bytes) / (1 << 20)
}

func milliseconds(duration time.Duration) float64 {
	return duration.Seconds() * 1000
}

package main

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"
)

const (
	// failoverClients run closed loops until the kill, so that tasks are open then, at every stage and with every aggregator.
	failoverClients = 8
	failoverLeadIn  = 500 * time.Millisecond
	// leadInRoundTrips extends the lead-in on slow links, so that each client has finished a task.
	leadInRoundTrips = 10
	// arrivalInterval is the time between new tasks after the kill.
	arrivalInterval = 50 * time.Millisecond
	failoverTimeout = 60 * time.Second
)

// A replicated cluster survives the death of its leader.
type replicated interface {
	// leaveLeader directs later tasks to a follower, and returns the leader. No task may be running.
	leaveLeader() *process
}

// A span is the life of one task, as its client sees it.
type span struct {
	start, end time.Time
	err        error
}

// An outage is measured from the kill.
type outage struct {
	// first is the first result of a task that started after the kill. An older task may have needed nothing more from the leader.
	first time.Duration
	// last is the end of the last task that was open at the kill, or started before the first result.
	last time.Duration
	// tasks counts those tasks, and lost the ones among them that got no result.
	tasks, lost int
}

// failover kills the leader while tasks are open, starts further tasks until one of them has a result, and waits for all.
func (m *measurement) failover(ctx context.Context) error {
	cluster, ok := m.cluster.(replicated)
	if !ok {
		return nil
	}
	leader := cluster.leaveLeader()
	kill := leader.kill
	if m.silentLeader {
		kill = leader.freeze
	}
	var spans []span
	var tasks sync.WaitGroup
	run := func() error {
		start := time.Now()
		latency, err := m.task(ctx, failoverTimeout)
		m.mutex.Lock()
		defer m.mutex.Unlock()
		spans = append(spans, span{start, start.Add(latency), err})
		return err
	}

	leadIn, endLeadIn := context.WithCancel(ctx)
	for range failoverClients {
		tasks.Go(func() {
			for leadIn.Err() == nil && run() == nil {
			}
		})
	}
	_ = sleep(ctx, failoverLeadIn+leadInRoundTrips*m.group.roundTrip) // An interruption also ends the tasks.
	endLeadIn()
	killed := time.Now()
	kill()
	dead := time.Now()

	arrivals, endArrivals := context.WithTimeout(ctx, failoverTimeout)
	defer endArrivals()
	for ; arrivals.Err() == nil; _ = sleep(arrivals, arrivalInterval) {
		tasks.Go(func() {
			if run() == nil {
				endArrivals()
			}
		})
	}
	tasks.Wait()
	measured, err := summarize(spans, killed, dead)
	if err == nil {
		m.samples.outages = append(m.samples.outages, measured)
	}
	return err
}

// summarize takes the times at which the signal was sent, and at which the leader had exited.
func summarize(spans []span, killed, dead time.Time) (outage, error) {
	var first time.Time
	for _, s := range spans {
		if s.err == nil && !s.start.Before(dead) && (first.IsZero() || s.end.Before(first)) {
			first = s.end
		}
	}
	if first.IsZero() {
		return outage{}, fmt.Errorf("no result within %v", failoverTimeout)
	}
	o := outage{first: first.Sub(killed)}
	for _, s := range spans {
		if s.start.After(first) || s.err == nil && s.end.Before(killed) {
			continue
		}
		o.tasks++
		o.last = max(o.last, s.end.Sub(killed))
		if s.err != nil {
			if o.lost == 0 {
				log.Printf("first task lost in the failover: %v", s.err)
			}
			o.lost++
		}
	}
	return o, nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"sync"
	"time"
)

const (
	overloadFactor = 10
	// maxOpenRequests bounds the client's memory. Requests beyond it count as unsent.
	maxOpenRequests = 8192
	memoryInterval  = 50 * time.Millisecond
	unknownDelay    = time.Duration(-1)
)

// overloadSamples has the fate of each request that was due.
type overloadSamples struct {
	duration time.Duration
	// refusals has the latencies of the replies 429 and 503.
	refusals []time.Duration
	// nodeDelays has the replyDelay of each refusal, if the client has no pool.
	nodeDelays []time.Duration
	// closed has the latencies of the connections that the node closed without a reply.
	closed []time.Duration
	// results counts all certificates, and timelyResults those that came while requests were arriving.
	results, timelyResults int
	// unanswered counts timeouts and other errors.
	unanswered, unsent int
	peakResidentBytes  int64
	// recovery has the time from the end of the arrivals to the result of a task that follows all open requests.
	recovery []time.Duration
}

// overload offers a multiple of the load phase's rate in an open loop: requests arrive on schedule, and none is retried.
func (m *measurement) overload(ctx context.Context) error {
	c, ok := m.cluster.(*eigenShiftCluster)
	if !ok {
		return errors.New("only EigenShift has this phase")
	}
	c.client = overloadClients[m.overloadClient]
	s := &m.samples.overload
	interval := m.samples.loadTime / time.Duration(overloadFactor*len(m.samples.load))
	watching, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	watched := make(chan error, 1)
	go func() { watched <- watchMemory(watching, c.nodes(), &s.peakResidentBytes) }()

	var requests sync.WaitGroup
	open := make(chan struct{}, maxOpenRequests)
	start := time.Now()
	end := start.Add(m.loadTime)
	for due := start; due.Before(end) && ctx.Err() == nil; due = due.Add(interval) {
		time.Sleep(time.Until(due))
		select {
		case open <- struct{}{}:
		default:
			s.unsent++
			continue
		}
		requests.Go(func() {
			defer func() { <-open }()
			ctx, cancel := context.WithTimeout(ctx, m.timeout)
			defer cancel()
			nodeDelay := unknownDelay
			err := c.attempt(context.WithValue(ctx, replyDelayKey{}, &nodeDelay), m.lastNumber.Add(1))
			m.mutex.Lock()
			defer m.mutex.Unlock()
			// Counting from the schedule keeps a late client from hiding delay.
			s.record(err, time.Since(due), nodeDelay, time.Now().Before(end))
		})
	}
	requests.Wait()
	s.duration += m.loadTime
	if _, err := m.task(ctx, startTimeout); err != nil {
		return fmt.Errorf("the cluster has not recovered: %w", err)
	}
	s.recovery = append(s.recovery, time.Since(end))
	stopWatching()
	return <-watched
}

func (s *overloadSamples) record(err error, latency, nodeDelay time.Duration, isTimely bool) {
	switch {
	case err == nil:
		s.results++
		if isTimely {
			s.timelyResults++
		}
	case hasStatus(err, http.StatusTooManyRequests) || hasStatus(err, http.StatusServiceUnavailable):
		s.refusals = append(s.refusals, latency)
		if nodeDelay != unknownDelay {
			s.nodeDelays = append(s.nodeDelays, nodeDelay)
		}
	case wasClosed(err):
		s.closed = append(s.closed, latency)
	default:
		if s.unanswered == 0 {
			log.Printf("first unanswered request: %v", err)
		}
		s.unanswered++
	}
}

// watchMemory raises peak to the processes' total resident memory, until ctx ends.
func watchMemory(ctx context.Context, processes []*process, peak *int64) error {
	for ; ctx.Err() == nil; _ = sleep(ctx, memoryInterval) {
		total, err := totalUsage(processes)
		if err != nil {
			return err
		}
		*peak = max(*peak, total.residentBytes)
	}
	return nil
}

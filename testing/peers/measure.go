package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// warmUpTasks gives each operator several turns as aggregator, which opens all connections.
	warmUpTasks = 20
	// idlePause is the mean pause between idle tasks. It varies by a quarter, so that tasks do not lock step with heartbeats.
	idlePause = 100 * time.Millisecond
)

// A measurement runs the phases on one cluster.
type measurement struct {
	*options
	group   *group
	cluster cluster
	clients int
	samples *samples

	lastNumber atomic.Uint64
	// mutex guards samples while tasks run.
	mutex sync.Mutex
}

func (m *measurement) run(ctx context.Context, selected []string) error {
	for range warmUpTasks {
		if _, err := m.task(ctx, startTimeout); err != nil {
			return fmt.Errorf("warm-up: %w", err)
		}
	}
	phases := []struct {
		name string
		run  func(context.Context) error
	}{{"idle", m.idle}, {"load", m.load}, {"failover", m.failover}, {"overload", m.overload}}
	for _, phase := range phases {
		if slices.Contains(selected, phase.name) {
			// Load can cause an election.
			if err := m.group.await(ctx, "a leader", m.cluster.findLeader); err != nil {
				return err
			}
			if err := phase.run(ctx); err != nil {
				return fmt.Errorf("%s: %w", phase.name, err)
			}
		}
	}
	return nil
}

// task runs a task for a number that this cluster has not seen, and returns its latency.
func (m *measurement) task(ctx context.Context, timeout time.Duration) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	start := time.Now()
	err := m.cluster.task(ctx, m.lastNumber.Add(1))
	return time.Since(start), err
}

// record runs a task, and adds it to latencies or counts it as lost.
func (m *measurement) record(ctx context.Context, latencies *[]time.Duration) {
	latency, err := m.task(ctx, m.timeout)
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if err == nil {
		*latencies = append(*latencies, latency)
	} else if ctx.Err() == nil {
		if m.samples.lost == 0 {
			log.Printf("first lost task: %v", err)
		}
		m.samples.lost++
	}
}

// idle runs one task at a time, with pauses in which the nodes' threads go to sleep.
func (m *measurement) idle(ctx context.Context) error {
	err := m.idleTasksInto(ctx, &m.samples.idle)
	if c, ok := m.cluster.(*eigenShiftCluster); ok && err == nil {
		c.isEarly = true
		err = m.idleTasksInto(ctx, &m.samples.idleEarly)
		c.isEarly = false
	}
	return err
}

func (m *measurement) idleTasksInto(ctx context.Context, latencies *[]time.Duration) error {
	before := len(*latencies)
	for range m.idleTasks {
		if err := sleep(ctx, idlePause*3/4+rand.N(idlePause/2)); err != nil {
			return err
		}
		m.record(ctx, latencies)
	}
	if len(*latencies) == before {
		return errors.New("every task was lost")
	}
	return nil
}

// load runs a closed loop: each client requests its next task as soon as it has a result.
func (m *measurement) load(ctx context.Context) error {
	tasksBefore := len(m.samples.load)
	before, err := totalUsage(m.cluster.nodes())
	if err != nil {
		return err
	}
	start := time.Now()
	var clients sync.WaitGroup
	for range m.clients {
		clients.Go(func() {
			for ctx.Err() == nil && time.Since(start) < m.loadTime {
				m.record(ctx, &m.samples.load)
			}
		})
	}
	clients.Wait()
	m.samples.loadTime += time.Since(start)
	after, err := totalUsage(m.cluster.nodes())
	if err != nil {
		return err
	}
	if len(m.samples.load) == tasksBefore {
		return errors.New("every task was lost")
	}
	m.samples.loadCPU += after.cpu - before.cpu
	m.samples.residentBytes = append(m.samples.residentBytes, after.residentBytes)
	return nil
}

// sleep returns an error if ctx ends first.
func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err()
}

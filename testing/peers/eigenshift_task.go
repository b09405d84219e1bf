package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"math/big"
	"net/http"
	"time"
)

const (
	retryInterval = 20 * time.Millisecond
	// pollIntervalPerTask is multiplied by the number of tasks in flight, which bounds the total rate of polls.
	pollIntervalPerTask = 500 * time.Microsecond
)

type taskStatus struct {
	Index          uint32
	Phase          string
	Certificates   []certificate
	ReferenceBlock struct{ Hash hexBytes } `json:"reference_block"`
}

// task retries transient refusals and closed connections, with the same idempotency key.
func (c *eigenShiftCluster) task(ctx context.Context, number uint64) error {
	for {
		err := c.attempt(ctx, number)
		isTransient := hasStatus(err, http.StatusServiceUnavailable) || wasClosed(err)
		if !isTransient || sleep(ctx, retryInterval) != nil {
			return err
		}
	}
}

func (c *eigenShiftCluster) attempt(ctx context.Context, number uint64) error {
	c.inFlight.Add(1)
	defer c.inFlight.Add(-1)
	task, err := c.request(ctx, number)
	if err != nil {
		return err
	}
	if len(task.Certificates) == 0 {
		polled, err := c.pollCertificate(ctx, task.Index)
		if err != nil {
			return fmt.Errorf("task %d: %w", task.Index, err)
		}
		task.Certificates = polled.Certificates
		task.ReferenceBlock = polled.ReferenceBlock
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	certified := result{number: number, index: task.Index, certificate: task.Certificates[0], blockHash: task.ReferenceBlock.Hash}
	c.results = append(c.results, certified)
	return nil
}

// request creates a task, and asks the node to wait for its certificate.
func (c *eigenShiftCluster) request(ctx context.Context, number uint64) (taskStatus, error) {
	entry := c.members[0]
	header := http.Header{"Authorization": {"Bearer " + entry.token}, "Idempotency-Key": {fmt.Sprint(number)}}
	body := map[string]hexBytes{"payload": word(new(big.Int).SetUint64(number))}
	var reply struct {
		Outcome string
		Index   uint32
		Task    *taskStatus
	}
	url := fmt.Sprintf("%s%s/tasks?wait=20&early=%t", entry.adminURL, avsPath, c.isEarly)
	err := callWith(ctx, cmp.Or(c.client, httpClient), url, header, body, &reply)
	switch {
	case err != nil:
		return taskStatus{}, err
	case reply.Task != nil:
		return *reply.Task, nil
	case reply.Outcome == "task":
		return taskStatus{Index: reply.Index}, nil
	default:
		return taskStatus{}, fmt.Errorf("unexpected outcome %q", reply.Outcome)
	}
}

// pollCertificate polls the public listener. Earlier builds ignore `wait`, and can be measured only this way.
//
// A single task is polled on the leader, which learns of a commit first. A node serves one query at a time, so concurrent tasks are
// spread over all nodes.
func (c *eigenShiftCluster) pollCertificate(ctx context.Context, index uint32) (taskStatus, error) {
	c.pollNotice.Do(func() { log.Print("the node did not wait for a certificate: polling, which adds latency and CPU time") })
	node := c.members[0]
	if c.inFlight.Load() > 1 {
		node = c.members[int(index)%len(c.members)]
	}
	url := fmt.Sprintf("%s%s/tasks/%d", node.publicURL, avsPath, index)
	for {
		if err := sleep(ctx, time.Duration(c.inFlight.Load()-1)*pollIntervalPerTask); err != nil {
			return taskStatus{}, err
		}
		var task taskStatus
		err := call(ctx, url, nil, nil, &task)
		switch {
		case hasStatus(err, http.StatusNotFound):
			// A follower has not applied the task yet.
		case err != nil:
			return taskStatus{}, err
		case len(task.Certificates) > 0:
			return task, nil
		case task.Phase != "open":
			return taskStatus{}, errors.New("ended without a certificate: " + task.Phase)
		}
	}
}

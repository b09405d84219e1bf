package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"sync"

	"github.com/consensys/gnark-crypto/ecc/bn254/fr"
)

// centralCluster is the design that EigenShift replaces: one aggregator and four operators, each a process.
type centralCluster struct {
	// processes has the aggregator first.
	processes []*process
	url       string
	operators []operator

	// mutex guards results.
	mutex   sync.Mutex
	results []result
}

// newOperator returns an operator with a stake of 1, and its secret key.
func newOperator() (operator, *big.Int, error) {
	secret, err := rand.Int(rand.Reader, fr.Modulus())
	if err != nil {
		return operator{}, nil, err
	}
	signer := operator{stake: big.NewInt(1)}
	signer.key.ScalarMultiplicationBase(secret)
	return signer, secret, nil
}

func startCentral(ctx context.Context, _ *options, g *group) (cluster, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	addresses, err := freeAddresses(1 + clusterSize)
	if err != nil {
		return nil, err
	}
	c := &centralCluster{url: "http://" + addresses[0], processes: make([]*process, len(addresses))}
	listen := func(i int, name string, arguments ...string) (err error) {
		if c.processes[i], err = g.start(name, program, arguments...); err != nil {
			return err
		}
		return g.await(ctx, name, func(context.Context) error {
			connection, err := net.Dial("tcp", addresses[i])
			if err != nil {
				return err
			}
			return connection.Close()
		})
	}
	arguments := []string{centralAggregatorCommand, addresses[0]}
	for i := 1; i <= clusterSize; i++ {
		signer, secret, err := newOperator()
		if err != nil {
			return nil, err
		}
		if err := listen(i, fmt.Sprintf("operator-%d", i), centralOperatorCommand, addresses[i], secret.String()); err != nil {
			return nil, err
		}
		c.operators = append(c.operators, signer)
		arguments = append(arguments, addresses[i], fmt.Sprintf("%x", signer.key.Marshal()))
	}
	return c, listen(0, "aggregator", arguments...)
}

func (c *centralCluster) task(ctx context.Context, number uint64) error {
	var task taskStatus
	if err := call(ctx, c.url, nil, number, &task); err != nil {
		return err
	}
	if len(task.Certificates) == 0 {
		return errors.New("the reply has no certificate")
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.results = append(c.results, result{number: number, index: task.Index, certificate: task.Certificates[0]})
	return nil
}

func (c *centralCluster) findLeader(context.Context) error {
	if c.processes[0].hasExited() {
		return errors.New("the aggregator has exited")
	}
	return nil
}

func (c *centralCluster) nodes() []*process {
	return c.processes
}

func (c *centralCluster) finish(s *samples) error {
	httpClient.CloseIdleConnections()
	return verifySample(c.results, c.operators, s)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
)

// etcdNodeCommand is the subcommand with which this program runs as a member of etcd.
const etcdNodeCommand = "etcd-node"

// etcdRetryTimeout is the time after which a write is repeated during a failover. A follower forwards writes to the dead leader, and
// reports their loss only after seconds. Retrying sooner favours etcd: a client of EigenShift waits for its reply.
const etcdRetryTimeout = 100 * time.Millisecond

// The values have the sizes of EigenShift's request, and of its result with digest, signature and signers.
var (
	etcdRequest     = strings.Repeat("r", 32)
	etcdCertificate = strings.Repeat("c", 64+32+64+1)
)

// etcdCluster is the floor: a task is two sequential writes, like EigenShift's two commits, without a plugin or signatures.
type etcdCluster struct {
	// The leader is first in both lists. Each client connects to one member.
	processes []*process
	clients   []*clientv3.Client
	// entry is the client for tasks. Writing to the leader saves a hop.
	entry   *clientv3.Client
	retries bool
}

// runEtcdNode runs a member with etcd's default settings, which include fsync.
func runEtcdNode(arguments []string) error {
	if len(arguments) != 6 {
		return errors.New("usage: " + etcdNodeCommand + " NAME DIR CLIENT-ADDRESS PEER-ADDRESS ADVERTISED-PEER-ADDRESS INITIAL-CLUSTER")
	}
	config := embed.NewConfig()
	config.Name = arguments[0]
	config.Dir = arguments[1]
	config.ListenClientUrls = []url.URL{{Scheme: "http", Host: arguments[2]}}
	config.AdvertiseClientUrls = config.ListenClientUrls
	config.ListenPeerUrls = []url.URL{{Scheme: "http", Host: arguments[3]}}
	config.AdvertisePeerUrls = []url.URL{{Scheme: "http", Host: arguments[4]}}
	config.InitialCluster = arguments[5]
	// Under load, etcd would spend time on a warning for each slow request.
	config.LogLevel = "error"
	server, err := embed.StartEtcd(config)
	if err != nil {
		return err
	}
	return <-server.Err()
}

func startEtcd(ctx context.Context, _ *options, g *group) (cluster, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	addresses, err := freeAddresses(2 * clusterSize)
	if err != nil {
		return nil, err
	}
	peerAddresses := addresses[clusterSize:]
	var members []string
	advertised := make([]string, clusterSize)
	for i, address := range peerAddresses {
		if advertised[i], err = g.advertise(address); err != nil {
			return nil, err
		}
		members = append(members, fmt.Sprintf("member-%d=http://%s", i+1, advertised[i]))
	}
	c := &etcdCluster{}
	for i, address := range addresses[:clusterSize] {
		name := fmt.Sprintf("member-%d", i+1)
		dir := filepath.Join(g.dir, name)
		node, err := g.start(name, program, etcdNodeCommand, name, dir, address, peerAddresses[i], advertised[i], strings.Join(members, ","))
		if err != nil {
			return nil, err
		}
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop()})
		if err != nil {
			return nil, err
		}
		c.processes = append(c.processes, node)
		c.clients = append(c.clients, client)
	}
	return c, g.await(ctx, "etcd's leader", c.findLeader)
}

// findLeader succeeds once every member replies and one of them leads.
func (c *etcdCluster) findLeader(ctx context.Context) error {
	leader := -1
	for i, client := range c.clients {
		status, err := client.Status(ctx, client.Endpoints()[0])
		if err != nil {
			return err
		}
		if status.Leader == status.Header.MemberId {
			leader = i
		}
	}
	if leader < 0 {
		return errors.New("no member leads")
	}
	c.processes[0], c.processes[leader] = c.processes[leader], c.processes[0]
	c.clients[0], c.clients[leader] = c.clients[leader], c.clients[0]
	c.entry = c.clients[0]
	return nil
}

func (c *etcdCluster) task(ctx context.Context, number uint64) error {
	if err := c.put(ctx, fmt.Sprintf("task/%d", number), etcdRequest); err != nil {
		return err
	}
	return c.put(ctx, fmt.Sprintf("certificate/%d", number), etcdCertificate)
}

func (c *etcdCluster) put(ctx context.Context, key, value string) error {
	if !c.retries {
		_, err := c.entry.Put(ctx, key, value)
		return err
	}
	// Earlier attempts stay open, because on slow links each takes longer than etcdRetryTimeout.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := make(chan error)
	for ctx.Err() == nil {
		go func() {
			_, err := c.entry.Put(ctx, key, value)
			select {
			case replies <- err:
			case <-ctx.Done():
			}
		}()
		select {
		case err := <-replies:
			if err == nil || sleep(ctx, retryInterval) != nil {
				return err
			}
		case <-time.After(etcdRetryTimeout):
		}
	}
	return ctx.Err()
}

func (c *etcdCluster) nodes() []*process {
	return c.processes
}

func (c *etcdCluster) leaveLeader() *process {
	c.entry = c.clients[1]
	c.retries = true
	return c.processes[0]
}

func (c *etcdCluster) finish(*samples) error {
	for _, client := range c.clients {
		_ = client.Close() // Reports the cancellation of the client's own context.
	}
	return nil
}

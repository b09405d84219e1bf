package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

const (
	blockSeconds = 1
	avsPath      = "/v1/avs/squaring"
	// `eigenshift devnet` deploys the contracts to these addresses on a new chain.
	registryAddress       = "0x5FbDB2315678afecb367f032d93F642f64180aa3"
	serviceManagerAddress = "0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512"
)

// The configuration sets only addresses and files. Everything that affects speed has its default.
const nodeConfig = `[node]
data-dir = %q
raft = %q
http = %q
admin = %q
`

const avsConfig = `
[[avs]]
id = %q
rpc = %q
chain-id = 31337
service-manager = %q
registry = %q
component = %q
manifest = %q
grants = ["log"]
operator-key = %q
bls-key = %q
%s
`

// eigenShiftCluster is four `eigenshift run` processes. Their chain serves the operator set and blocks; results stay off chain.
type eigenShiftCluster struct {
	// members are the running nodes, the leader first. Tasks are requested from the first one.
	members    []*member
	operators  []operator
	inFlight   atomic.Int64
	pollNotice sync.Once
	// isEarly asks for replies before the second commit.
	isEarly bool
	// client requests the tasks. By default, it is httpClient.
	client *http.Client

	// mutex guards results.
	mutex   sync.Mutex
	results []result
}

type member struct {
	process             *process
	publicURL, adminURL string
	name, dataDir       string
	token               string
}

func newMember(g *group, name string, listeners []string) *member {
	return &member{name: name, publicURL: "http://" + listeners[1], adminURL: "http://" + listeners[2], dataDir: filepath.Join(g.dir, name)}
}

func (m *member) readToken() error {
	token, err := os.ReadFile(filepath.Join(m.dataDir, "admin.token"))
	m.token = strings.TrimSpace(string(token))
	return err
}

func nodeSection(m *member, listeners []string) string {
	return fmt.Sprintf(nodeConfig, m.dataDir, listeners[0], listeners[1], listeners[2])
}

func avsSection(o *options, m *member, id, rpcURL, contract, component, ending string) string {
	manifest := strings.TrimSuffix(o.plugin, ".wasm") + ".avs.toml"
	key := filepath.Join(o.keys, m.name)
	return fmt.Sprintf(avsConfig, id, rpcURL, contract, registryAddress, component, manifest, key+".key", key+".bls", ending)
}

// startBaseline starts the same cluster with another program.
func startBaseline(ctx context.Context, o *options, g *group) (cluster, error) {
	baseline := *o
	baseline.eigenshift = o.baseline
	return startEigenShift(ctx, &baseline, g)
}

func startEigenShift(ctx context.Context, o *options, g *group) (cluster, error) {
	addresses, err := freeAddresses(1 + 3*clusterSize)
	if err != nil {
		return nil, err
	}
	rpcURL := "http://" + addresses[0]
	c := &eigenShiftCluster{}
	if c.operators, err = startChain(ctx, o, g, addresses[0]); err != nil {
		return nil, err
	}
	for listeners := range slices.Chunk(addresses[1:], 3) {
		if err := c.startMember(o, g, rpcURL, listeners); err != nil {
			return nil, err
		}
		// Waiting for each node avoids the backoff of a join that comes too early.
		if err := g.await(ctx, "the nodes to become ready", c.findLeader); err != nil {
			return nil, err
		}
	}
	for _, m := range c.members {
		if err := m.readToken(); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// startChain starts anvil, registers four operators, and returns them as the registry lists them.
func startChain(ctx context.Context, o *options, g *group, address string) ([]operator, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if _, err := g.start("anvil", o.anvil, "--host", host, "--port", port, "--hardfork", "prague"); err != nil {
		return nil, err
	}
	rpcURL := "http://" + address
	err = g.await(ctx, "anvil", func(ctx context.Context) error { return rpc(ctx, rpcURL, nil, "eth_chainId") })
	if err != nil {
		return nil, err
	}
	devnet, err := g.start("devnet", o.eigenshift, "devnet", "--rpc", rpcURL, "--keys", o.keys)
	if err != nil {
		return nil, err
	}
	if err := g.await(ctx, "the contracts", devnet.succeeded); err != nil {
		return nil, err
	}
	// Until now each transaction was mined at once, which shortens the deployment. Tasks refer to the block before the newest.
	if err := rpc(ctx, rpcURL, nil, "evm_mine"); err != nil {
		return nil, err
	}
	if err := rpc(ctx, rpcURL, nil, "evm_setIntervalMining", blockSeconds); err != nil {
		return nil, err
	}
	return readOperators(ctx, rpcURL)
}

// startMember starts the next node, with the addresses of its Raft, public and admin listeners. The first node bootstraps the cluster.
func (c *eigenShiftCluster) startMember(o *options, g *group, rpcURL string, listeners []string) error {
	name := fmt.Sprintf("operator-%d", len(c.members)+1)
	m := newMember(g, name, listeners)
	file := m.dataDir + ".toml"
	arguments := []string{"run", "--config", file}
	membership := "[avs.cluster]"
	if len(c.members) == 0 {
		arguments = append(arguments, "--bootstrap", "squaring")
	} else {
		membership = fmt.Sprintf("join = [%q]", c.members[0].publicURL)
	}
	raft, raftErr := g.advertise(listeners[0])
	public, err := g.advertise(listeners[1])
	if err := errors.Join(raftErr, err); err != nil {
		return err
	}
	urls := fmt.Sprintf("raft-url = %q\nhttp-url = %q\n", "https://"+raft, "http://"+public)
	config := nodeSection(m, listeners) + urls + avsSection(o, m, "squaring", rpcURL, serviceManagerAddress, o.plugin, membership)
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return err
	}
	m.process, err = g.start(name, o.eigenshift, arguments...)
	c.members = append(c.members, m)
	return err
}

// findLeader succeeds once every node sees all nodes as healthy voters and one of them leads.
func (c *eigenShiftCluster) findLeader(ctx context.Context) error {
	leader := -1
	for i, m := range c.members {
		var status struct {
			Leads   bool
			Members []struct{ Voter, Fit bool }
		}
		if err := call(ctx, m.publicURL+avsPath+"/status", nil, nil, &status); err != nil {
			return err
		}
		voters := 0
		for _, other := range status.Members {
			if other.Voter && other.Fit {
				voters++
			}
		}
		if voters != len(c.members) {
			return fmt.Errorf("%s sees %d of %d healthy voters", m.publicURL, voters, len(c.members))
		}
		if status.Leads {
			leader = i
		}
	}
	if leader < 0 {
		return errors.New("no node leads")
	}
	c.members[0], c.members[leader] = c.members[leader], c.members[0]
	return nil
}

func (c *eigenShiftCluster) nodes() []*process {
	var processes []*process
	for _, m := range c.members {
		processes = append(processes, m.process)
	}
	return processes
}

func (c *eigenShiftCluster) leaveLeader() *process {
	leader := c.members[0]
	c.members = c.members[1:]
	return leader.process
}

func (c *eigenShiftCluster) finish(s *samples) error {
	httpClient.CloseIdleConnections()
	return verifySample(c.results, c.operators, s)
}

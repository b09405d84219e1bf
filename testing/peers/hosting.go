package main

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"math/big"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	// hostingTimeout includes the compilation of every component.
	hostingTimeout = time.Hour
	settleTime     = 5 * time.Second
)

// soleOperator lets one of the four operators certify tasks, with one key for all AVSs.
const soleOperator = `share-bls-key = true
[avs.cluster]
thresholds = [25]
allow-minority-thresholds = true`

// hostingSamples describes one node. Each start lasts until every AVS has certified a task.
type hostingSamples struct {
	firstStart, restart     time.Duration
	firstBytes, steadyBytes int64
	idleCPU                 time.Duration
}

// hosting measures one node with many AVSs. A node with one AVS gives the share that does not depend on their number.
func hosting(ctx context.Context, o *options, out io.Writer) error {
	one, err := host(ctx, o, 1)
	if err != nil {
		return err
	}
	many, err := host(ctx, o, o.hosting)
	if err != nil {
		return err
	}
	plugin := strings.ReplaceAll(strings.TrimSuffix(filepath.Base(o.plugin), ".wasm"), "-", "_")
	figure := func(name string, value float64, unit string) {
		fmt.Fprintf(out, "hosting_%s_%s %.2f %s\n", plugin, name, value, unit)
	}
	figure("avs_count", float64(o.hosting), "AVSs")
	figure("first_start_seconds", many.firstStart.Seconds(), "s")
	figure("first_start_rss_mib", mebibytes(many.firstBytes), "MiB")
	figure("restart_seconds", many.restart.Seconds(), "s")
	figure("idle_rss_mib", mebibytes(many.steadyBytes), "MiB")
	figure("idle_rss_mib_with_one_avs", mebibytes(one.steadyBytes), "MiB")
	figure("idle_rss_mib_per_further_avs", mebibytes(many.steadyBytes-one.steadyBytes)/float64(o.hosting-1), "MiB")
	figure("idle_cpu_percent", 100*many.idleCPU.Seconds()/o.loadTime.Seconds(), "%")
	return nil
}

// host starts a node whose AVSs each have their own variant of the plugin, restarts it, and measures it while it is idle.
func host(ctx context.Context, o *options, count int) (s hostingSamples, err error) {
	g, err := newGroup(o.dir)
	if err != nil {
		return s, err
	}
	defer func() { g.end(ctx, err, o.keep) }()
	addresses, err := freeAddresses(4)
	if err != nil {
		return s, err
	}
	if _, err := startChain(ctx, o, g, addresses[0]); err != nil {
		return s, err
	}
	m := newMember(g, "operator-1", addresses[1:])
	bootstrap, err := configureHost(o, m, "http://"+addresses[0], addresses[1:], count)
	if err != nil {
		return s, err
	}
	// start returns the time until the node works, and its usage once it has settled.
	start := func(name string, flags ...string) (time.Duration, usage, error) {
		begin := time.Now()
		var err error
		if m.process, err = g.start(name, o.eigenshift, append([]string{"run", "--config", m.dataDir + ".toml"}, flags...)...); err != nil {
			return 0, usage{}, err
		}
		for i := range count {
			probe := func(ctx context.Context) error { return m.certify(ctx, hostedID(i), name) }
			if err := g.awaitWithin(ctx, hostingTimeout, hostedID(i), probe); err != nil {
				return 0, usage{}, err
			}
		}
		elapsed := time.Since(begin)
		if err := sleep(ctx, settleTime); err != nil {
			return 0, usage{}, err
		}
		settled, err := totalUsage([]*process{m.process})
		return elapsed, settled, err
	}

	var first, before usage
	if s.firstStart, first, err = start("first-start", bootstrap...); err != nil {
		return s, err
	}
	if compiled, err := countCompiled(m.dataDir); err != nil || compiled != count {
		return s, fmt.Errorf("expected %d compiled components in the node's cache, found %d (error: %v)", count, compiled, err)
	}
	if err := m.process.command.Process.Signal(syscall.SIGTERM); err != nil {
		return s, err
	}
	if err := g.await(ctx, "the node to stop", m.process.succeeded); err != nil {
		return s, err
	}
	if s.restart, before, err = start("restart"); err != nil {
		return s, err
	}
	if err := sleep(ctx, o.loadTime); err != nil {
		return s, err
	}
	after, err := totalUsage([]*process{m.process})
	s.firstBytes = first.residentBytes
	s.steadyBytes = after.residentBytes
	s.idleCPU = after.cpu - before.cpu
	return s, err
}

func hostedID(number int) string {
	return fmt.Sprintf("squaring-%d", number)
}

// configureHost writes the components and the configuration, and returns the flags that bootstrap the AVSs.
func configureHost(o *options, m *member, rpcURL string, listeners []string, count int) ([]string, error) {
	original, err := os.ReadFile(o.plugin)
	if err != nil {
		return nil, err
	}
	config := nodeSection(m, listeners)
	var flags []string
	for i := range count {
		component, err := variant(original, i)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", o.plugin, err)
		}
		path := filepath.Join(filepath.Dir(m.dataDir), hostedID(i)+".wasm")
		if err := os.WriteFile(path, component, 0o600); err != nil {
			return nil, err
		}
		// The service manager requires 67 % of the stake, which one operator lacks. The registry states no threshold.
		config += avsSection(o, m, hostedID(i), rpcURL, registryAddress, path, soleOperator)
		flags = append(flags, "--bootstrap", hostedID(i))
	}
	return flags, os.WriteFile(m.dataDir+".toml", []byte(config), 0o600)
}

// certify succeeds if an AVS has certified the task with this idempotency key.
func (m *member) certify(ctx context.Context, avs, key string) error {
	if err := m.readToken(); err != nil {
		return err
	}
	header := http.Header{"Authorization": {"Bearer " + m.token}, "Idempotency-Key": {key}}
	var reply struct{ Task taskStatus }
	err := call(ctx, m.adminURL+"/v1/avs/"+avs+"/tasks?wait=20", header, map[string]hexBytes{"payload": word(big.NewInt(12))}, &reply)
	if err == nil && len(reply.Task.Certificates) == 0 {
		return fmt.Errorf("no certificate: the task is %q", reply.Task.Phase)
	}
	return err
}

// countCompiled counts the files of machine code, which shows whether AVSs share any.
func countCompiled(dataDir string) (count int, err error) {
	err = filepath.WalkDir(dataDir, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".cwasm" {
			count++
		}
		return err
	})
	return count, err
}

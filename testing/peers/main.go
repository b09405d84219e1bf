// Command peers measures EigenShift, a central aggregator and etcd in turns, as real processes, and prints one figure per line.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// clusterSize is the smallest number of operators that tolerates one failure with equal stakes and a threshold of 67 %.
const clusterSize = 4

// A cluster is a running instance of a system.
type cluster interface {
	// task runs one task, and returns when the client has its result. It is safe for concurrent use.
	task(ctx context.Context, number uint64) error
	// findLeader fails unless all nodes are up and one leads. It directs later tasks to the leader. No task may be running.
	findLeader(context.Context) error
	// nodes returns the processes whose CPU time and memory count, the leader first.
	nodes() []*process
	// finish checks the results that the cluster has returned, and releases the client's connections.
	finish(*samples) error
}

// A system is one row of the comparison.
type system struct {
	name    string
	clients int
	start   func(context.Context, *options, *group) (cluster, error)
	samples samples
	// isEigenShift selects the phase overload.
	isEigenShift bool
	// roundTrip is added between the nodes.
	roundTrip time.Duration
}

type options struct {
	eigenshift, baseline, plugin, anvil, keys string

	dir          string
	keep         bool
	silentLeader bool
	pids         bool
	phases       []string
	rounds       int
	hosting      int
	idleTasks    int
	loadTime     time.Duration
	timeout      time.Duration

	overloadClient string
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("peers: ")
	nodes := map[string]func([]string) error{
		etcdNodeCommand:          runEtcdNode,
		centralAggregatorCommand: runCentralAggregator,
		centralOperatorCommand:   runCentralOperator,
	}
	var err error
	if len(os.Args) > 1 && nodes[os.Args[1]] != nil {
		err = nodes[os.Args[1]](os.Args[2:])
	} else {
		err = run()
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run() error {
	o, systems, err := parseFlags()
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if o.hosting > 0 {
		return hosting(ctx, o, os.Stdout)
	}
	phases := slices.DeleteFunc(slices.Clone(o.phases), func(name string) bool { return name == "overload" })
	for round := 1; round <= o.rounds; round++ {
		for _, s := range systems {
			log.Printf("round %d of %d: %s", round, o.rounds, s.name)
			err := turn(ctx, o, s, phases)
			// Overload has its own cluster, so that all systems have the same history in the other phases.
			if err == nil && s.isEigenShift && slices.Contains(o.phases, "overload") {
				err = turn(ctx, o, s, []string{"overload"})
			}
			if ctx.Err() != nil {
				return errors.New("interrupted")
			}
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	for _, s := range systems {
		s.samples.print(os.Stdout, s.name, s.clients)
	}
	return nil
}

// turn starts a fresh cluster, measures it, and stops it, so that only one system runs at a time.
func turn(ctx context.Context, o *options, s *system, phases []string) (err error) {
	g, err := newGroup(o.dir)
	if err != nil {
		return err
	}
	g.roundTrip = s.roundTrip
	defer func() { g.end(ctx, err, o.keep) }()
	c, err := s.start(ctx, o, g)
	if err != nil {
		return err
	}
	if o.pids {
		var pids []string
		for _, node := range c.nodes() {
			pids = append(pids, fmt.Sprint(node.pid()))
		}
		log.Printf("pids of %s, the leader first: %s", s.name, strings.Join(pids, ","))
	}
	m := measurement{options: o, group: g, cluster: c, clients: s.clients, samples: &s.samples}
	return errors.Join(m.run(ctx, phases), c.finish(&s.samples))
}

func parseFlags() (*options, []*system, error) {
	o := &options{}
	eigenshift := &system{name: "eigenshift", start: startEigenShift, isEigenShift: true}
	baseline := &system{name: "baseline", start: startBaseline, isEigenShift: true}
	central := &system{name: "central", start: startCentral}
	etcd := &system{name: "etcd", start: startEtcd}
	flag.StringVar(&o.eigenshift, "eigenshift", "", "`path` of a release build of eigenshift")
	flag.StringVar(&o.baseline, "baseline", "", "`path` of another eigenshift, such as an earlier release, to measure as a further system")
	flag.StringVar(&o.plugin, "plugin", "", "`path` of incredible-squaring.wasm, with its manifest beside it")
	flag.StringVar(&o.anvil, "anvil", "", "`path` of anvil")
	flag.StringVar(&o.keys, "keys", "", "`folder` with the operators' keys: examples/price-oracle/keys")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "`folder` for temporary data, on the disk to measure")
	flag.BoolVar(&o.keep, "keep", false, "keep the nodes' data and logs")
	flag.BoolVar(&o.silentLeader, "silent-leader", false, "in the phase failover, send SIGSTOP instead of SIGKILL, to imitate a power failure")
	flag.BoolVar(&o.pids, "pids", false, "print the nodes' process ids, to attach a profiler")
	flag.IntVar(&o.rounds, "rounds", 3, "number of turns of each system")
	flag.IntVar(&o.hosting, "hosting", 0, "instead of the comparison, measure one node with this `number` of AVSs, each with a distinct variant of the plugin")
	flag.IntVar(&o.idleTasks, "idle-tasks", 150, "tasks in the idle phase of each turn")
	flag.DurationVar(&o.loadTime, "load-time", 10*time.Second, "duration of the phases load and overload, and of the idle measurement of -hosting")
	flag.DurationVar(&o.timeout, "timeout", 10*time.Second, "time after which a task without a result is lost")
	// EigenShift and etcd batch, so more clients raise their throughput. EigenShift allows 256 open tasks, and 256 concurrent requests.
	flag.IntVar(&eigenshift.clients, "eigenshift-clients", 200, "concurrent clients of EigenShift under load")
	flag.IntVar(&central.clients, "central-clients", 200, "concurrent clients of the central aggregator under load")
	flag.IntVar(&etcd.clients, "etcd-clients", 800, "concurrent clients of etcd under load")
	flag.StringVar(&o.overloadClient, "overload-client", "no-pool", "connections in the phase overload: no-pool, unbounded or pool")
	systemList := flag.String("systems", "eigenshift,baseline,central,etcd", "systems to measure; baseline runs only with -baseline")
	phaseList := flag.String("phases", "idle,load,failover,overload", "phases to run")
	roundTrips := flag.String("round-trips", "", "instead of -phases, measure only a silent leader at these `delays`, such as 1ms,150ms")
	flag.Parse()

	if flag.NArg() > 0 {
		return nil, nil, fmt.Errorf("unexpected argument %q", flag.Arg(0))
	}
	if min(o.rounds, o.idleTasks, eigenshift.clients, central.clients, etcd.clients) < 1 || min(o.loadTime, o.timeout) <= 0 {
		return nil, nil, errors.New("counts and durations must be positive")
	}
	if o.hosting < 0 || o.hosting == 1 {
		return nil, nil, errors.New("-hosting needs at least 2 AVSs")
	}
	if overloadClients[o.overloadClient] == nil {
		return nil, nil, errors.New("-overload-client must be no-pool, unbounded or pool")
	}
	baseline.clients = eigenshift.clients
	names, err := selection("systems", *systemList)
	if err != nil {
		return nil, nil, err
	}
	if o.phases, err = selection("phases", *phaseList); err != nil {
		return nil, nil, err
	}
	if slices.Contains(o.phases, "overload") && !slices.Contains(o.phases, "load") {
		return nil, nil, errors.New("the phase overload takes its rate from the phase load: select both")
	}
	systems := slices.DeleteFunc([]*system{eigenshift, baseline, central, etcd}, func(s *system) bool {
		return !slices.Contains(names, s.name) || s == baseline && o.baseline == ""
	})
	if len(systems) == 0 {
		return nil, nil, errors.New("the system baseline needs -baseline")
	}
	if *roundTrips != "" {
		o.phases = []string{"failover"}
		o.silentLeader = true
		if systems = slices.DeleteFunc(systems, func(s *system) bool { return s == central }); len(systems) == 0 {
			return nil, nil, errors.New("-round-trips needs a system with failover")
		}
		if systems, err = atRoundTrips(systems, *roundTrips); err != nil {
			return nil, nil, err
		}
	}
	if o.hosting > 0 || systems[0].isEigenShift {
		err = o.resolvePaths()
	}
	return o, systems, err
}

// atRoundTrips returns a copy of each system for each round trip in the list, with a name such as etcd_150ms.
func atRoundTrips(systems []*system, list string) ([]*system, error) {
	var copies []*system
	for item := range strings.SplitSeq(list, ",") {
		roundTrip, err := time.ParseDuration(item)
		if err != nil || roundTrip <= 0 || roundTrip%time.Millisecond != 0 {
			return nil, fmt.Errorf("invalid -round-trips %q: expected whole milliseconds, such as 150ms", item)
		}
		for _, s := range systems {
			distant := *s
			distant.name = fmt.Sprintf("%s_%dms", s.name, roundTrip.Milliseconds())
			distant.roundTrip = roundTrip
			copies = append(copies, &distant)
		}
	}
	return copies, nil
}

// resolvePaths makes the paths absolute: a node resolves relative paths against the folder of its configuration.
func (o *options) resolvePaths() error {
	paths := []*string{&o.eigenshift, &o.plugin, &o.anvil, &o.keys}
	if o.baseline != "" {
		paths = append(paths, &o.baseline)
	}
	for _, path := range paths {
		if *path == "" {
			return errors.New("-eigenshift, -plugin, -anvil and -keys are required")
		}
		absolute, err := filepath.Abs(*path)
		if err != nil {
			return err
		}
		if _, err := os.Stat(absolute); err != nil {
			return err
		}
		*path = absolute
	}
	return nil
}

// selection splits the value of a flag whose default lists all valid names.
func selection(name, value string) ([]string, error) {
	valid := flag.Lookup(name).DefValue
	selected := strings.Split(value, ",")
	for _, item := range selected {
		if !slices.Contains(strings.Split(valid, ","), item) {
			return nil, fmt.Errorf("invalid -%s %q: expected any of %s", name, item, valid)
		}
	}
	return selected, nil
}

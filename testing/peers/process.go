package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	startTimeout      = 60 * time.Second
	startPollInterval = 50 * time.Millisecond
	// tmpfsMagic is the file system type that statfs(2) reports for tmpfs.
	tmpfsMagic = 0x01021994
)

// A group is a temporary folder and the child processes that use it.
type group struct {
	dir       string
	processes []*process
	// roundTrip is the delay between the nodes. If it is 0, they connect directly.
	roundTrip time.Duration
	relays    []net.Listener
}

type process struct {
	command *exec.Cmd
	log     string
	exited  chan struct{}
}

func newGroup(parent string) (*group, error) {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(parent, &fs); err != nil {
		return nil, fmt.Errorf("%s: %w", parent, err)
	}
	if fs.Type == tmpfsMagic {
		return nil, fmt.Errorf("%s is a tmpfs, where fsync does nothing: choose a folder on a disk with -dir", parent)
	}
	parent, err := filepath.Abs(parent)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(parent, "peers-")
	return &group{dir: dir}, err
}

// start runs a program, with its output in the file name.log.
func (g *group) start(name, program string, arguments ...string) (*process, error) {
	output, err := os.Create(filepath.Join(g.dir, name+".log"))
	if err != nil {
		return nil, err
	}
	defer output.Close()
	command := exec.Command(program, arguments...)
	command.Stdout = output
	command.Stderr = output
	// Pdeathsig ends the child even if this process is killed.
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := command.Start(); err != nil {
		return nil, err
	}
	p := &process{command: command, log: output.Name(), exited: make(chan struct{})}
	go func() {
		_ = command.Wait() // The exit status is in ProcessState.
		close(p.exited)
	}()
	g.processes = append(g.processes, p)
	return p, nil
}

// await repeats probe until it succeeds. It gives up as soon as a process of the group has failed.
func (g *group) await(ctx context.Context, what string, probe func(context.Context) error) error {
	return g.awaitWithin(ctx, startTimeout, what, probe)
}

func (g *group) awaitWithin(ctx context.Context, timeout time.Duration, what string, probe func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		err := probe(ctx)
		if err == nil {
			return nil
		}
		for _, p := range g.processes {
			if p.hasExited() && !p.command.ProcessState.Success() {
				return fmt.Errorf("waiting for %s: %s: %v", what, p.command.Path, p.command.ProcessState)
			}
		}
		if sleep(ctx, startPollInterval) != nil {
			return fmt.Errorf("waiting for %s: %w", what, err)
		}
	}
}

// printLogs prints the last lines of each process.
func (g *group) printLogs() {
	for _, p := range g.processes {
		text, _ := os.ReadFile(p.log) // A missing log must not hide the error that is being reported.
		lines := strings.Split(strings.TrimSpace(string(text)), "\n")
		log.Printf("end of %s:\n%s", filepath.Base(p.log), strings.Join(lines[max(0, len(lines)-10):], "\n"))
	}
}

// end prints the logs after a failure, kills the processes, and removes the folder unless keep is set.
func (g *group) end(ctx context.Context, failure error, keep bool) {
	if failure != nil && ctx.Err() == nil {
		g.printLogs()
	}
	for _, p := range g.processes {
		p.kill()
	}
	for _, listener := range g.relays {
		listener.Close()
	}
	if keep {
		log.Printf("data and logs are in %s", g.dir)
	} else if err := os.RemoveAll(g.dir); err != nil {
		log.Print(err)
	}
}

func (p *process) pid() int {
	return p.command.Process.Pid
}

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// succeeded is a probe for the process's successful exit.
func (p *process) succeeded(context.Context) error {
	if !p.hasExited() || !p.command.ProcessState.Success() {
		return fmt.Errorf("%s has not finished", p.command)
	}
	return nil
}

// kill sends SIGKILL to the process and its children, and waits for its exit.
func (p *process) kill() {
	if !p.hasExited() {
		_ = syscall.Kill(-p.pid(), syscall.SIGKILL) // Fails only if the process has just exited.
	}
	<-p.exited
}

// freeze stops the process. As after a power failure, it neither replies nor closes its connections.
func (p *process) freeze() {
	_ = syscall.Kill(-p.pid(), syscall.SIGSTOP) // Fails only if the process has exited.
}

// freeAddresses returns distinct loopback addresses on which nothing listens.
func freeAddresses(count int) ([]string, error) {
	var addresses []string
	for range count {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer listener.Close()
		addresses = append(addresses, listener.Addr().String())
	}
	return addresses, nil
}

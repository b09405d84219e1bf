package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// clockTick is the unit of CPU times in /proc.
const clockTick = 10 * time.Millisecond

type usage struct {
	// cpu is the user and system time since the start.
	cpu           time.Duration
	residentBytes int64
}

// totalUsage sums the usage of processes, which must be running.
func totalUsage(processes []*process) (usage, error) {
	var total usage
	for _, p := range processes {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.pid()))
		if err != nil {
			return usage{}, fmt.Errorf("a node has exited: %w", err)
		}
		one, err := parseStat(string(stat))
		if err != nil {
			return usage{}, err
		}
		total.cpu += one.cpu
		total.residentBytes += one.residentBytes
	}
	return total, nil
}

// parseStat reads utime, stime and rss: the fields 14, 15 and 24 in proc_pid_stat(5).
func parseStat(stat string) (usage, error) {
	// Field 2 is the program's name in parentheses, and may contain spaces.
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	var values [3]int64
	for i, field := range [3]int{14, 15, 24} {
		if len(fields) <= field-3 {
			return usage{}, fmt.Errorf("unexpected format in /proc: %q", stat)
		}
		value, err := strconv.ParseInt(fields[field-3], 10, 64)
		if err != nil {
			return usage{}, err
		}
		values[i] = value
	}
	return usage{cpu: time.Duration(values[0]+values[1]) * clockTick, residentBytes: values[2] * int64(os.Getpagesize())}, nil
}

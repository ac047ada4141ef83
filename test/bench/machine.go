package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
)

// describeMachine describes the hardware and operating system of this host.
func describeMachine() string {
	parts := []string{fmt.Sprintf("%d cores", runtime.NumCPU())}
	if model := valueIn("/proc/cpuinfo", "model name", ":"); model != "" {
		parts[0] += " (" + model + ")"
	}
	if fields := strings.Fields(valueIn("/proc/meminfo", "MemTotal", ":")); len(fields) > 0 {
		if kib, err := strconv.ParseInt(fields[0], 10, 64); err == nil {
			parts = append(parts, fmt.Sprintf("%.0f GiB", float64(kib)/(1<<20)))
		}
	}
	if name := strings.Trim(valueIn("/etc/os-release", "PRETTY_NAME", "="), `"`); name != "" {
		parts = append(parts, name)
	}
	if release, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		number, _, _ := strings.Cut(strings.TrimSpace(string(release)), "-")
		parts = append(parts, "Linux "+number)
	}
	return strings.Join(parts, ", ")
}

// busy returns the CPU time used by the whole host, and the CPU time used by this process and its
// reaped children.
func busy() (all, own time.Duration, err error) {
	fields := strings.Fields(valueIn("/proc/stat", "cpu", "  "))
	const idle, iowait, steal, tick = 3, 4, 7, 10 * time.Millisecond // USER_HZ is 100
	if len(fields) <= steal {
		return 0, 0, errors.New("could not parse the CPU times in /proc/stat")
	}
	for i, field := range fields[:steal] {
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return 0, 0, err
		}
		if i != idle && i != iowait {
			all += time.Duration(n) * tick
		}
	}
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var used syscall.Rusage
		if err := syscall.Getrusage(who, &used); err != nil {
			return 0, 0, err
		}
		own += time.Duration(used.Utime.Nano() + used.Stime.Nano())
	}
	return all, own, nil
}

// valueIn returns the value of a key in a file of key-value lines, or "" if the key is not found.
func valueIn(path, key, separator string) string {
	text, err := os.ReadFile(path) //nolint:gosec // the path is a system file
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(text)) {
		if name, value, found := strings.Cut(line, separator); found && strings.TrimSpace(name) == key {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// commit returns the last commit that changed the code of the product or the testbed. Unlike HEAD,
// it does not change when the results are committed.
func commit(ctx context.Context) string {
	git := func(args ...string) string {
		args = append(args, "--", ":(top)*.go", ":(top)go.mod", ":(top,exclude)*_test.go", ":(top,exclude)test")
		output, err := exec.CommandContext(ctx, "git", args...).Output() //nolint:gosec // the arguments are fixed
		if err != nil {
			return "unknown"
		}
		return strings.TrimSpace(string(output))
	}
	last := git("log", "-1", "--format=%h")
	if last != "unknown" && git("status", "--porcelain") != "" {
		last += ", modified"
	}
	return last
}

// versions returns the versions of all installed programs that the benchmark uses.
func versions(ctx context.Context, patroni string) map[string]string {
	found := map[string]string{"Go": strings.TrimPrefix(runtime.Version(), "go")}
	probe := func(name string, words int, program string, args ...string) {
		output, err := exec.CommandContext(ctx, program, args...).Output() //nolint:gosec // the programs are fixed or come from a flag
		first, _, _ := strings.Cut(string(output), "\n")
		if fields := strings.Fields(first); err == nil && len(fields) > words {
			found[name] = fields[words]
		}
	}
	if dir, err := testbed.PostgresBinDir(); err == nil {
		probe("PostgreSQL", 2, filepath.Join(dir, "postgres"), "--version")
	}
	probe("etcd", 2, "etcd", "--version")
	probe("HAProxy", 2, "/usr/sbin/haproxy", "-v")
	probe("PgBouncer", 1, cmp.Or(os.Getenv("PGHAD_PGBOUNCER"), "/usr/sbin/pgbouncer"), "--version")
	probe("Patroni", 1, patroni, "--version")
	probe("pg_auto_failover", 2, autoctlProgram, "--version")
	return found
}

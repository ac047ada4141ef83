package embedded

import (
	"os"
	"runtime"
	"time"
	_ "unsafe" // for go:linkname

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

const (
	// timerSlack is small compared with etcd's heartbeat interval of 100 ms. It does not accumulate,
	// because etcd counts its election timeout with a ticker.
	timerSlack = time.Millisecond
	// probeInterval replaces the default of etcdProbeInterval.
	probeInterval = time.Minute
)

// etcdProbeInterval is the interval at which etcd measures the latency and the clock of each peer.
// The results only feed its log and metrics; Raft and the peer connections have their own heartbeats.
// Each probe opens a TLS connection, and etcd has no setting for either the reuse or the interval.
//
//go:linkname etcdProbeInterval go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp.proberInterval
var etcdProbeInterval time.Duration

// hasDefaultProbeInterval reports whether etcdProbeInterval still is the variable described above. A
// program that embeds the agent may use another version of etcd.
func hasDefaultProbeInterval() bool { return etcdProbeInterval == rafthttp.ConnReadTimeout-time.Second }

// TuneProcess reduces the CPU usage of a process that runs only a member. It must be called before Run.
func TuneProcess() {
	// After each of etcd's timers and messages, the Go scheduler would wake a second thread, and its
	// monitor thread would poll every 20 µs until the process is idle again.
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	setTimerSlack(timerSlack)
	if hasDefaultProbeInterval() {
		etcdProbeInterval = probeInterval
	}
}

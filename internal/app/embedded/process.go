package embedded

import (
	"os"
	"runtime"
	"time"
	_ "unsafe" // for go:linkname

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/pghad/pghad/internal/priority"
)

// probeInterval replaces the default of etcdProbeInterval.
const probeInterval = time.Minute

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
	// After each of etcd's timers and messages, the Go scheduler would wake a second thread.
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	priority.RelaxTimers()
	if hasDefaultProbeInterval() {
		etcdProbeInterval = probeInterval
	}
}

package demo

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
)

// Options configures Run. Zero values select the defaults.
type Options struct {
	// Script is one of Scripts. If it is empty, Run shows the live view until the user presses q or
	// the context is canceled.
	Script string
	// JSON prints the result as one JSON object on Stdout.
	JSON bool
	// Sabotage is one of Sabotages: a deliberate failure that the verdict must detect. It requires
	// a script.
	Sabotage string
	// DCS is the kind of store, one of DCSKinds. The default is DCSEmbedded, which needs no
	// installed software.
	DCS string
	// DCSMembers is the number of store servers: 1 (the default) or, for DCSEtcd and DCSZooKeeper,
	// 3.
	DCSMembers int
	// Mode is the replication mode, as in the configuration. The default is ModeQuorum. In
	// ModeAsync a failover may lose commits, but two nodes must still never accept writes at the
	// same time.
	Mode string
	// Witness makes the third node a witness, which leaves two database servers.
	Witness bool
	// HAProxy routes the clients' writes through an HAProxy in front of the nodes.
	HAProxy bool
	// Quick shortens the nodes' timing (a TTL of 3 s). By default the demo uses the agent's
	// defaults, so that the measurements match what users get.
	Quick bool
	// Limit is the time after which a script counts as stuck. Setup, verification and cleanup do
	// not count toward the limit. The default is 50 s, or a multiple of that for scripts that
	// include long waits.
	Limit time.Duration
	// Keep retains the directory, and prints its path, if the verdict is not ok.
	Keep bool

	// Program is the executable that runs the nodes (`run -c FILE`) and the built-in etcd
	// (`demo-etcd --dir DIR --client-url URL`). The default is the current executable.
	Program string
	// BinDir holds the PostgreSQL binaries. The default is the newest installed version.
	BinDir string

	Stdin  *os.File  // key presses for the live view; default os.Stdin
	Stdout io.Writer // the result and the live view; default os.Stdout
	Stderr io.Writer // progress messages; default os.Stderr
}

// These are the values of Options.Mode.
const (
	ModeQuorum = string(quorum.ModeQuorum)
	ModeAsync  = string(quorum.ModeAsync)
)

// These are the values of Options.Sabotage.
const (
	SabotageLose       = "lose"
	SabotageTwoWriters = "two-writers"
	SabotageFailWrite  = "fail-write" // only for scripts that expect every write to succeed
)

// Sabotages returns the valid values of Options.Sabotage.
func Sabotages() []string { return []string{SabotageFailWrite, SabotageLose, SabotageTwoWriters} }

// withDefaults validates the options and fills in the defaults.
func (o Options) withDefaults() (Options, error) {
	if _, known := scripts[o.Script]; o.Script != "" && !known {
		return o, fmt.Errorf("unknown script %q; use one of %s", o.Script, strings.Join(Scripts(), ", "))
	}
	if o.Sabotage != "" && !slices.Contains(Sabotages(), o.Sabotage) {
		return o, fmt.Errorf("unknown sabotage %q; use one of %s", o.Sabotage, strings.Join(Sabotages(), ", "))
	}
	if o.Script == "" && (o.Sabotage != "" || o.JSON) {
		return o, fmt.Errorf("sabotage and JSON output require a script; use one of %s", strings.Join(Scripts(), ", "))
	}
	if o.Sabotage == SabotageFailWrite && !scripts[o.Script].noErrors {
		return o, fmt.Errorf("script %s allows writes to fail; use --sabotage %s with a script that does not", o.Script, o.Sabotage)
	}
	if NeedsHAProxy(o.Script) && !o.HAProxy {
		return o, fmt.Errorf("script %s requires HAProxy; add --haproxy", o.Script)
	}
	if o.DCS == "" {
		o.DCS = DCSEmbedded
	}
	if o.DCSMembers == 0 {
		o.DCSMembers = 1
	}
	if err := checkDCS(o.DCS, o.DCSMembers); err != nil {
		return o, err
	}
	switch o.Mode {
	case "":
		o.Mode = ModeQuorum
	case ModeQuorum, ModeAsync:
	default:
		return o, fmt.Errorf("unknown mode %q; use %s or %s", o.Mode, ModeQuorum, ModeAsync)
	}
	if o.Limit <= 0 {
		o.Limit = scripts[o.Script].limit
	}
	if o.Program == "" {
		program, err := os.Executable()
		if err != nil {
			return o, fmt.Errorf("could not find the pghad executable: %w", err)
		}
		o.Program = program
	}
	if o.Stdin == nil {
		o.Stdin = os.Stdin
	}
	if o.Stdout == nil {
		o.Stdout = os.Stdout
	}
	if o.Stderr == nil {
		o.Stderr = os.Stderr
	}
	return o, nil
}

func checkDCS(kind string, members int) error {
	switch {
	case !slices.Contains(DCSKinds(), kind):
		return fmt.Errorf("unknown store %q; use one of %s", kind, strings.Join(DCSKinds(), ", "))
	case members != 1 && members != 3:
		return fmt.Errorf("a store with %d members is not supported; use 1 or 3", members)
	case members != 1 && kind != DCSEtcd && kind != DCSZooKeeper:
		return fmt.Errorf("the %s store supports only one member; for %d members, use %s or %s", kind, members, DCSEtcd, DCSZooKeeper)
	}
	return nil
}

package hatest

import (
	"context"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/test/simworld"
)

// kind defines one incident verb. To add a verb, add an entry to kinds.
type kind struct {
	args int // number of arguments after the verb
	// words is true if the first argument need not be a host name. The argument may instead be
	// "best", a kind of invalid record, a key, a lock or a configuration value.
	words  bool
	manual bool // whether the incident is an operator action
	lasts  persistence
	impact impact
	// begin starts the incident. It returns a function that ends it, or nil if the incident is not
	// applicable now. The host is nil if the incident does not target one.
	begin func(s *simulation, i Incident, h *host) (undo func())
}

// targetsHost reports whether the first argument is a host name.
func (k kind) targetsHost() bool { return k.args > 0 && !k.words }

// persistence describes how long the oracles treat an incident as an active fault.
type persistence int

const (
	untilUndone persistence = iota
	momentary               // active until undone, but does not count against Plan.Budget
	untracked               // never active; only its start time is recorded
)

// impact describes whether the oracles can still expect the affected host to act in time.
type impact int

const (
	impaired        impact = iota // the host may be late until some time after the incident ends
	brieflyImpaired               // the host may be late until some time after the incident starts
	unimpaired                    // the agent must handle the incident and still act in time
)

// onHost adapts a function that acts on one host.
func onHost(do func(*simulation, *host) func()) func(*simulation, Incident, *host) func() {
	return func(s *simulation, _ Incident, h *host) func() { return do(s, h) }
}

// onCluster adapts a function that acts on the store or on the whole cluster.
func onCluster(do func(*simulation) func()) func(*simulation, Incident, *host) func() {
	return func(s *simulation, _ Incident, _ *host) func() { return do(s) }
}

// onServer adapts a pair of functions that act on a host's server. The undo function may be nil.
func onServer(do, undo func(*pgmodel.Cluster, string) error) func(*simulation, Incident, *host) func() {
	return func(s *simulation, _ Incident, h *host) func() {
		if do(s.servers.cluster, h.name) != nil {
			return nil
		}
		return func() {
			if undo != nil {
				_ = undo(s.servers.cluster, h.name) // the server may have exited
			}
		}
	}
}

// byOperator adapts a command that an operator runs asynchronously.
func byOperator(do func(ctx context.Context, s *simulation, d *console, args []string) error) func(*simulation, Incident, *host) func() {
	return func(s *simulation, i Incident, _ *host) func() {
		s.operate(func(ctx context.Context, d *console) error { return do(ctx, s, d, i.Args) })
		return func() {}
	}
}

// genericFault starts a fault that is not specific to PostgreSQL, which simworld implements.
func genericFault(s *simulation, i Incident, h *host) func() {
	var on *simworld.Host
	if h != nil {
		on = h.Host
	}
	undo, _ := s.world.Begin(simworld.Incident(i), on)
	return undo
}

// noEffect implements a fault that is invisible in the model.
func noEffect(*simulation, Incident, *host) func() { return func() {} }

var (
	kinds map[string]kind
	verbs map[string]int // number of arguments of each verb
)

func init() { //nolint:gochecknoinits // avoids an initialization cycle
	kinds = map[string]kind{
		// Hosts, agents and clocks.
		"crash":       {args: 1, begin: genericFault},
		"kill-agent":  {args: 1, begin: genericFault},
		"stop-agent":  {args: 2, begin: func(_ *simulation, i Incident, h *host) func() { return h.StopAgent(ha.Exit(i.Args[1]).Cause()) }},
		"pause-agent": {args: 1, begin: genericFault},
		"hang-agent":  {args: 1, begin: onHost((*simulation).hangAgent)},
		"pause-host":  {args: 1, begin: genericFault},
		"suspend":     {args: 1, begin: genericFault},
		"starve":      {args: 2, begin: genericFault},
		"wall":        {args: 2, lasts: momentary, impact: brieflyImpaired, begin: genericFault},
		"rate":        {args: 2, begin: genericFault},
		"pause-guard": {args: 1, begin: onHost((*simulation).pauseGuard)},
		"kill-guard":  {args: 1, lasts: momentary, impact: brieflyImpaired, begin: onHost((*simulation).killGuard)},

		// The network.
		"isolate":      {args: 1, impact: unimpaired, begin: onHost((*simulation).isolate)},
		"cut":          {args: 2, impact: unimpaired, begin: genericFault},
		"part":         {args: 2, impact: unimpaired, begin: genericFault},
		"ring":         {begin: genericFault},
		"slow":         {args: 2, impact: unimpaired, begin: genericFault},
		"peers-cut":    {args: 1, impact: unimpaired, begin: genericFault},
		"clients-cut":  {args: 1, impact: unimpaired, begin: onHost((*simulation).cutClients)},
		"postgres-cut": {args: 1, impact: unimpaired, begin: func(s *simulation, _ Incident, h *host) func() { return s.servers.cut(h.name) }},
		"drop-large":   {args: 2, impact: unimpaired, begin: (*simulation).dropLarge},
		"lose-packets": {args: 1, impact: unimpaired, begin: onHost((*simulation).losePackets)},
		"disconnect":   {args: 1, lasts: untracked, impact: unimpaired, begin: onHost((*simulation).disconnect)},

		// Faults in the store and in the agents' connections to it.
		"expire":       {args: 1, lasts: untracked, impact: brieflyImpaired, begin: genericFault},
		"dcs-cut":      {args: 1, impact: unimpaired, begin: genericFault},
		"dcs-down":     {impact: unimpaired, begin: genericFault},
		"dcs-stall":    {lasts: momentary, impact: unimpaired, begin: genericFault},
		"dcs-slow":     {args: 1, words: true, impact: unimpaired, begin: genericFault},
		"dcs-reset":    {args: 1, lasts: untracked, impact: unimpaired, begin: genericFault},
		"dcs-untrue":   {args: 1, lasts: momentary, impact: unimpaired, begin: genericFault},
		"dcs-readonly": {args: 1, impact: unimpaired, begin: genericFault},
		"mute-watch":   {args: 1, impact: unimpaired, begin: genericFault},
		"watch-lag":    {args: 1, impact: unimpaired, begin: genericFault},
		"dcs-wipe":     {begin: onCluster(func(s *simulation) func() { return s.replaceStore(nil) })},
		"dcs-restore":  {begin: onCluster(func(s *simulation) func() { return s.replaceStore(s.copied) })},
		"dcs-relapse":  {begin: onCluster((*simulation).relapse)},
		"spoil": {args: 2, words: true, begin: func(s *simulation, i Incident, _ *host) func() {
			return s.corruptRecord(i.Args[0], corruptValues[i.Args[1]])
		}},
		"wrong-store":       {args: 2, begin: (*simulation).wrongStore},
		"dcs-kill-member":   {begin: noEffect}, // the remaining store members keep serving
		"dcs-freeze-member": {begin: noEffect},
		"dcs-kill-leader":   {begin: (*simulation).stallForElection},
		"dcs-freeze-leader": {begin: (*simulation).stallForElection},

		// Servers and their individual processes.
		"kill-server":     {args: 1, lasts: untracked, impact: unimpaired, begin: onServer((*pgmodel.Cluster).KillPostmaster, nil)},
		"kill-backend":    {args: 1, lasts: untracked, impact: unimpaired, begin: onServer((*pgmodel.Cluster).KillBackend, nil)},
		"kill-process":    {args: 2, lasts: untracked, impact: unimpaired, begin: onServer((*pgmodel.Cluster).KillBackend, nil)}, // the postmaster terminates the others
		"freeze":          {args: 2, begin: (*simulation).freeze},
		"terminate":       {args: 1, lasts: momentary, impact: brieflyImpaired, begin: onHost((*simulation).terminate)},
		"freeze-commit":   {args: 1, begin: onHost((*simulation).freezeCommit)},
		"cancel":          {args: 1, lasts: untracked, impact: unimpaired, begin: onHost((*simulation).cancel)},
		"hang":            {args: 2, lasts: momentary, begin: (*simulation).hang},
		"fail":            {args: 2, begin: (*simulation).fail}, // see impair
		"pause-replay":    {args: 1, begin: onServer((*pgmodel.Cluster).PauseReplay, (*pgmodel.Cluster).ResumeReplay)},
		"hold-replay":     {args: 1, impact: unimpaired, begin: onHost((*simulation).holdReplay)},
		"promote-by-hand": {args: 1, lasts: momentary, impact: unimpaired, begin: onHost((*simulation).promoteByHand)},
		"load":            {args: 2, lasts: momentary, impact: unimpaired, begin: (*simulation).load},
		"checkpoint":      {args: 1, lasts: untracked, impact: unimpaired, begin: onServer((*pgmodel.Cluster).RequestCheckpoint, nil)},
		"savepoints":      {args: 1, lasts: momentary, impact: unimpaired, begin: onHost((*simulation).savepoints)},
		"limit":           {args: 2, lasts: untracked, impact: unimpaired, begin: (*simulation).setLimit},
		"symptom":         {args: 2, begin: (*simulation).symptom},
		"lock-role":       {args: 1, impact: unimpaired, begin: onHost((*simulation).lockRole)},
		"large":           {args: 3, lasts: momentary, begin: (*simulation).large},
		"empty-setting":   {args: 1, lasts: momentary, impact: unimpaired, begin: onHost((*simulation).emptySetting)},
		"impostor":        {args: 1, impact: unimpaired, begin: onHost((*simulation).impostor)},
		"receiver":        {args: 2, impact: unimpaired, begin: (*simulation).receiver},
		"forget":          {args: 1, lasts: momentary, impact: unimpaired, begin: onServer((*pgmodel.Cluster).ForgetConnections, nil)},

		// Disks.
		"lose-disk":     {args: 1, begin: func(s *simulation, _ Incident, h *host) func() { return s.loseDisk(h, true) }},
		"lose-state":    {args: 1, begin: onHost((*simulation).loseState)},
		"set-back":      {args: 1, begin: func(s *simulation, _ Incident, h *host) func() { return s.loseTail(h, "all") }},
		"lose-tail":     {args: 2, begin: func(s *simulation, i Incident, h *host) func() { return s.loseTail(h, i.Args[1]) }},
		"damage-wal":    {args: 3, begin: (*simulation).damageWAL},
		"lose-history":  {args: 1, lasts: momentary, impact: unimpaired, begin: onHost((*simulation).loseHistory)},
		"damage":        {args: 1, lasts: momentary, impact: unimpaired, begin: onHost((*simulation).damage)},
		"recycle":       {args: 1, lasts: momentary, impact: unimpaired, begin: onHost((*simulation).recycle)},
		"fill-disk":     {args: 1, impact: unimpaired, begin: onServer((*pgmodel.Cluster).FillDisk, (*pgmodel.Cluster).FreeDisk)},
		"readonly-disk": {args: 2, begin: (*simulation).readOnlyDisk},
		"hang-disk":     {args: 1, begin: (*simulation).hangDisk},
		"slow-disk":     {args: 2, begin: genericFault},

		// Operator actions. The arguments of "schedule" are the target, the delay and the
		// tolerance. The second argument of "failover" is "lossy" if the operator permits data
		// loss, and otherwise "safe".
		"switchover":        {args: 1, words: true, manual: true, begin: byOperator(requestSwitchover)},
		"schedule":          {args: 3, words: true, manual: true, begin: byOperator(scheduleSwitchover)},
		"depose":            {manual: true, begin: byOperator(deposeLeader)},
		"cancel-switchover": {manual: true, begin: byOperator(cancelSwitchover)},
		"failover":          {args: 2, words: true, manual: true, begin: byOperator(requestFailover)},
		"failover-above":    {args: 2, manual: true, begin: (*simulation).failoverAbove},
		"failover-mode":     {args: 1, words: true, manual: true, begin: byOperator(setFailoverMode)},
		"depart":            {args: 1, manual: true, begin: byOperator(recordDeparture)},
		"dcs-repair":        {args: 1, manual: true, begin: onHost((*simulation).repairStore)},
		"garbage":           {args: 1, words: true, manual: true, begin: byOperator(writeGarbage)},
		"storm":             {manual: true, begin: (*simulation).storm},
		"maintenance-on":    {manual: true, begin: onCluster((*simulation).beginMaintenance)},
		"maintenance-off":   {manual: true, begin: onCluster(func(s *simulation) func() { s.endMaintenance(); return func() {} })},
		"manual-stop":       {args: 1, manual: true, begin: onHost((*simulation).manualStop)},
		"delete-lock":       {args: 1, words: true, manual: true, begin: (*simulation).deleteLock},
		"rebuild-records":   {manual: true, begin: byOperator(rebuilds)},
		"dcs-copy":          {manual: true, begin: onCluster((*simulation).copyStore)},
		"mode":              {args: 1, words: true, manual: true, begin: byOperator(setMode)},
		"strict":            {args: 1, words: true, manual: true, begin: byOperator(setStrict)},
		"remove":            {args: 1, words: true, manual: true, begin: byOperator(removeNode)},
		"replicatefrom":     {args: 2, words: true, manual: true, begin: byOperator(setSource)},
		"clonefrom":         {args: 1, words: true, manual: true, begin: byOperator(setCloneSource)},
		"slot":              {args: 1, words: true, manual: true, begin: byOperator(setSlot)},
		"namesake":          {args: 1, manual: true, impact: unimpaired, begin: onHost((*simulation).startDuplicate)},
		"stop-namesake":     {manual: true, begin: onCluster((*simulation).exitDuplicate)},
		"restart":           {args: 1, manual: true, begin: (*simulation).order},
		"reinit":            {args: 1, manual: true, begin: (*simulation).order},
	}
	verbs = map[string]int{}
	for verb, k := range kinds {
		verbs[verb] = k.args
	}
}

package hatest

import (
	"context"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/simworld"
	"github.com/pghad/pghad/pg/pgtest"
)

// kind is all there is to know of one kind of incident: a new one is an entry of kinds.
type kind struct {
	args int // how many words follow the verb
	// words: the first of them need not name a host. It is "best", a kind of rubbish, a key or lock, or a value of
	// the cluster's configuration.
	words  bool
	desk   bool // an operator's doing
	lasts  ending
	burden burden
	// begin does it. It returns how to take it back, or nil if it could not be done. The host is nil if there is none.
	begin func(s *simulation, i Incident, h *host) (undo func())
}

// aims reports whether the first word names a host.
func (k kind) aims() bool { return k.args > 0 && !k.words }

// ending is how long there is trouble because of an incident.
type ending int

const (
	whileItLasts ending = iota
	atOnce              // it is over when it has happened, but for what follows
	noTime              // nothing of it lasts
)

// burden is what can be expected of a host that an incident is about.
type burden int

const (
	late   burden = iota // it cannot act in time, until a while after the end
	shaken               // the same from the beginning, which is the end
	copes                // it has to cope with it
)

// ofHost does something to a host.
func ofHost(do func(*simulation, *host) func()) func(*simulation, Incident, *host) func() {
	return func(s *simulation, _ Incident, h *host) func() { return do(s, h) }
}

// ofStore does something to the store, or to all.
func ofStore(do func(*simulation) func()) func(*simulation, Incident, *host) func() {
	return func(s *simulation, _ Incident, _ *host) func() { return do(s) }
}

// ofServer does something to the server of a host. Undo may be nil.
func ofServer(do, undo func(*pgtest.Cluster, string) error) func(*simulation, Incident, *host) func() {
	return func(s *simulation, _ Incident, h *host) func() {
		if do(s.servers.cluster, h.name) != nil {
			return nil
		}
		return func() {
			if undo != nil {
				_ = undo(s.servers.cluster, h.name) // it may be gone
			}
		}
	}
}

// asked has an operator do something, which takes its time.
func asked(do func(ctx context.Context, s *simulation, d *desk, args []string) error) func(*simulation, Incident, *host) func() {
	return func(s *simulation, i Incident, _ *host) func() {
		s.operate(func(ctx context.Context, d *desk) error { return do(ctx, s, d, i.Args) })
		return func() {}
	}
}

// ofWorld is what can happen to any program.
func ofWorld(s *simulation, i Incident, h *host) func() {
	var on *simworld.Host
	if h != nil {
		on = h.Host
	}
	undo, _ := s.world.Begin(simworld.Incident(i), on)
	return undo
}

// nothing is what no part of the model tells apart from an ordinary day.
func nothing(*simulation, Incident, *host) func() { return func() {} }

var (
	kinds map[string]kind
	verbs map[string]int // how many words follow each
)

func init() { //nolint:gochecknoinits // the functions of the table look into it
	kinds = map[string]kind{
		// Machines, agents, and clocks.
		"crash":       {args: 1, begin: ofWorld},
		"kill-agent":  {args: 1, begin: ofWorld},
		"stop-agent":  {args: 2, begin: func(_ *simulation, i Incident, h *host) func() { return h.StopAgent(ha.Exit(i.Args[1]).Cause()) }},
		"pause-agent": {args: 1, begin: ofWorld},
		"hang-agent":  {args: 1, begin: ofHost((*simulation).hangAgent)},
		"pause-host":  {args: 1, begin: ofWorld},
		"suspend":     {args: 1, begin: ofWorld},
		"starve":      {args: 2, begin: ofWorld},
		"wall":        {args: 2, lasts: atOnce, burden: shaken, begin: ofWorld},
		"rate":        {args: 2, begin: ofWorld},
		"pause-guard": {args: 1, begin: ofHost((*simulation).pauseGuard)},
		"kill-guard":  {args: 1, lasts: atOnce, burden: shaken, begin: ofHost((*simulation).killGuard)},

		// The network.
		"isolate":      {args: 1, burden: copes, begin: ofHost((*simulation).isolate)},
		"cut":          {args: 2, burden: copes, begin: ofWorld},
		"part":         {args: 2, burden: copes, begin: ofWorld},
		"ring":         {begin: ofWorld},
		"slow":         {args: 2, burden: copes, begin: ofWorld},
		"peers-cut":    {args: 1, burden: copes, begin: ofWorld},
		"clients-cut":  {args: 1, burden: copes, begin: ofHost((*simulation).cutClients)},
		"postgres-cut": {args: 1, burden: copes, begin: func(s *simulation, _ Incident, h *host) func() { return s.servers.cut(h.name) }},
		"disconnect":   {args: 1, lasts: noTime, burden: copes, begin: ofHost((*simulation).disconnect)},

		// The store, and what an agent hears of it.
		"expire":            {args: 1, lasts: noTime, burden: shaken, begin: ofWorld},
		"dcs-cut":           {args: 1, burden: copes, begin: ofWorld},
		"dcs-down":          {burden: copes, begin: ofWorld},
		"dcs-stall":         {lasts: atOnce, burden: copes, begin: ofWorld},
		"dcs-slow":          {args: 1, words: true, burden: copes, begin: ofWorld},
		"dcs-reset":         {args: 1, lasts: noTime, burden: copes, begin: ofWorld},
		"dcs-untrue":        {args: 1, lasts: atOnce, burden: copes, begin: ofWorld},
		"dcs-readonly":      {args: 1, burden: copes, begin: ofWorld},
		"mute-watch":        {args: 1, burden: copes, begin: ofWorld},
		"watch-lag":         {args: 1, burden: copes, begin: ofWorld},
		"dcs-wipe":          {begin: ofStore(func(s *simulation) func() { return s.replaceStore(nil) })},
		"dcs-restore":       {begin: ofStore(func(s *simulation) func() { return s.replaceStore(s.copied) })},
		"dcs-relapse":       {begin: ofStore((*simulation).relapse)},
		"spoil":             {args: 2, words: true, begin: func(s *simulation, i Incident, _ *host) func() { return s.spoil(i.Args[0], spoils[i.Args[1]]) }},
		"wrong-store":       {args: 2, begin: (*simulation).wrongStore},
		"dcs-kill-member":   {begin: nothing}, // the store is one authority, and the others serve
		"dcs-freeze-member": {begin: nothing},
		"dcs-kill-leader":   {begin: (*simulation).electStore},
		"dcs-freeze-leader": {begin: (*simulation).electStore},

		// Servers, and their single processes.
		"kill-server":     {args: 1, lasts: noTime, burden: copes, begin: ofServer((*pgtest.Cluster).KillPostmaster, nil)},
		"kill-backend":    {args: 1, lasts: noTime, burden: copes, begin: ofServer((*pgtest.Cluster).KillBackend, nil)},
		"kill-process":    {args: 2, lasts: noTime, burden: copes, begin: ofServer((*pgtest.Cluster).KillBackend, nil)}, // the postmaster ends all others
		"freeze":          {args: 2, begin: (*simulation).freeze},
		"freeze-commit":   {args: 1, begin: ofHost((*simulation).freezeCommit)},
		"cancel":          {args: 1, lasts: noTime, burden: copes, begin: ofHost((*simulation).cancel)},
		"hang":            {args: 2, lasts: atOnce, begin: (*simulation).hang},
		"fail":            {args: 2, begin: (*simulation).fail}, // see disturb
		"pause-replay":    {args: 1, begin: ofServer((*pgtest.Cluster).PauseReplay, (*pgtest.Cluster).ResumeReplay)},
		"hold-replay":     {args: 1, burden: copes, begin: ofHost((*simulation).holdReplay)},
		"promote-by-hand": {args: 1, lasts: atOnce, burden: copes, begin: ofHost((*simulation).promoteByHand)},
		"load":            {args: 2, lasts: atOnce, burden: copes, begin: (*simulation).load},
		"empty-setting":   {args: 1, lasts: atOnce, burden: copes, begin: ofHost((*simulation).emptySetting)},
		"impostor":        {args: 1, burden: copes, begin: ofHost((*simulation).impostor)},
		"receiver":        {args: 2, burden: copes, begin: (*simulation).receiver},
		"forget":          {args: 1, lasts: atOnce, burden: copes, begin: ofServer((*pgtest.Cluster).ForgetConnections, nil)},

		// Disks.
		"lose-disk":    {args: 1, begin: func(s *simulation, _ Incident, h *host) func() { return s.loseDisk(h, true) }},
		"lose-state":   {args: 1, begin: ofHost((*simulation).loseState)},
		"set-back":     {args: 1, begin: func(s *simulation, _ Incident, h *host) func() { return s.loseTail(h, "all") }},
		"lose-tail":    {args: 2, begin: func(s *simulation, i Incident, h *host) func() { return s.loseTail(h, i.Args[1]) }},
		"damage-wal":   {args: 3, begin: (*simulation).damageWAL},
		"lose-history": {args: 1, lasts: atOnce, burden: copes, begin: ofHost((*simulation).loseHistory)},
		"damage":       {args: 1, lasts: atOnce, burden: copes, begin: ofHost((*simulation).damage)},
		"recycle":      {args: 1, lasts: atOnce, burden: copes, begin: ofHost((*simulation).recycle)},
		"fill-disk":    {args: 1, burden: copes, begin: ofServer((*pgtest.Cluster).FillDisk, (*pgtest.Cluster).FreeDisk)},
		"slow-disk":    {args: 2, begin: ofWorld},

		// Operators. The second word of a schedule says in how long the switchover begins, the third how late it may;
		// the second word of a failover says whether the operator permits a loss: safe or lossy.
		"switchover":        {args: 1, words: true, desk: true, begin: asked(switchesOver)},
		"schedule":          {args: 3, words: true, desk: true, begin: asked(schedules)},
		"cancel-switchover": {desk: true, begin: asked(cancels)},
		"failover":          {args: 2, words: true, desk: true, begin: asked(failsOver)},
		"garbage":           {args: 1, words: true, desk: true, begin: asked(writesGarbage)},
		"storm":             {desk: true, begin: (*simulation).storm},
		"maintenance-on":    {desk: true, begin: ofStore((*simulation).beginMaintenance)},
		"maintenance-off":   {desk: true, begin: ofStore(func(s *simulation) func() { s.endMaintenance(); return func() {} })},
		"manual-stop":       {args: 1, desk: true, begin: ofHost((*simulation).manualStop)},
		"delete-lock":       {args: 1, words: true, desk: true, begin: (*simulation).deleteLock},
		"rebuild-records":   {desk: true, begin: asked(rebuilds)},
		"dcs-copy":          {desk: true, begin: ofStore((*simulation).copyStore)},
		"mode":              {args: 1, words: true, desk: true, begin: asked(setsMode)},
		"strict":            {args: 1, words: true, desk: true, begin: asked(setsStrict)},
		"remove":            {args: 1, words: true, desk: true, begin: asked(removes)},
		"replicatefrom":     {args: 2, words: true, desk: true, begin: asked(cascades)},
		"clonefrom":         {args: 1, words: true, desk: true, begin: asked(setsCopies)},
		"slot":              {args: 1, words: true, desk: true, begin: asked(setsSlot)},
		"namesake":          {args: 1, desk: true, burden: copes, begin: ofHost((*simulation).startNamesake)},
		"restart":           {args: 1, desk: true, begin: (*simulation).order},
		"reinit":            {args: 1, desk: true, begin: (*simulation).order},
	}
	verbs = map[string]int{}
	for verb, k := range kinds {
		verbs[verb] = k.args
	}
}

package zk

import (
	"github.com/go-zookeeper/zk"

	"github.com/pghad/pghad/dcs"
)

// plan is the ZooKeeper multi that implements a transaction, given a view of its keys. Its checks
// succeed only if the relevant parts of the view are still current.
type plan struct {
	refused string // key whose guard fails; the plan then has only the checks that confirm the failure
	checks  []any
	writes  []any
	bumps   []any // version increments for the folders of created keys
}

// ops returns the operations in execution order. They are independent of each other, because each
// znode is written only once.
func (p *plan) ops() []any {
	ops := append([]any{}, p.checks...)
	return append(append(ops, p.writes...), p.bumps...)
}

// planner builds a plan.
type planner struct {
	plan

	store   *Store
	seen    view
	checked map[string]bool // by folder
	bumped  map[string]bool // by folder
}

func (s *Store) plan(txn dcs.Txn, seen view) plan {
	p := planner{store: s, seen: seen, checked: map[string]bool{}, bumped: map[string]bool{}}
	for _, g := range txn.If {
		if !holds(g, seen.nodes[g.Key]) {
			p.refuse(g.Key)
			return p.plan
		}
	}
	created := map[string]bool{}
	for _, op := range txn.Then {
		created[op.Key] = !op.Delete && seen.nodes[op.Key] == nil
	}
	for _, g := range txn.If {
		// Creating a key already fails if it exists. Omitting the folder check lets clients create
		// different keys in the same folder without conflicts.
		if !g.Absent || !created[g.Key] {
			p.guard(g)
		}
	}
	for _, op := range txn.Then {
		p.write(op)
	}
	return p.plan
}

// holds reports whether a guard holds for a znode. stat is nil if the znode is absent.
func holds(g dcs.Guard, stat *zk.Stat) bool {
	switch {
	case stat == nil || g.Absent:
		return stat == nil && g.Absent
	case g.Revision != 0 && g.Revision != dcs.Revision(stat.Mzxid): //nolint:gosec // zxids are positive
		return false
	case g.Created != 0 && g.Created != dcs.Revision(stat.Czxid): //nolint:gosec // zxids are positive
		return false
	}
	return true
}

// refuse adds checks that confirm that the key whose guard failed is unchanged.
func (p *planner) refuse(key string) {
	p.refused = key
	at := p.store.tree.place(key)
	p.check(at.folder)
	if stat := p.seen.nodes[key]; stat != nil {
		p.checks = append(p.checks, &zk.CheckVersionRequest{Path: at.node, Version: stat.Version})
	}
}

// check adds a check that no key has been created in the folder since the folder was read.
func (p *planner) check(folder string) {
	if !p.checked[folder] {
		p.checked[folder] = true
		p.checks = append(p.checks, &zk.CheckVersionRequest{Path: folder, Version: p.seen.folders[folder]})
	}
}

// guard adds the checks for a guard that holds in the view.
func (p *planner) guard(g dcs.Guard) {
	at := p.store.tree.place(g.Key)
	p.check(at.folder)
	switch {
	case g.Absent:
	case g.Revision != 0:
		p.checks = append(p.checks, &zk.CheckVersionRequest{Path: at.node, Version: p.seen.nodes[g.Key].Version})
	default:
		p.checks = append(p.checks, &zk.CheckVersionRequest{Path: at.node, Version: -1})
	}
}

func (p *planner) write(op dcs.Op) {
	at := p.store.tree.place(op.Key)
	stat := p.seen.nodes[op.Key]
	switch {
	case op.Delete && stat == nil:
		p.check(at.folder)
	case op.Delete:
		p.delete(at)
	case stat == nil:
		p.create(at, op)
	case sessionID(stat.EphemeralOwner) == op.Session:
		p.check(at.folder) // unless the znode was recreated, its session is unchanged
		p.writes = append(p.writes, &zk.SetDataRequest{Path: at.node, Data: data(op), Version: -1})
	default:
		p.delete(at)
		p.create(at, op)
	}
}

func (p *planner) delete(at place) {
	p.writes = append(p.writes, &zk.DeleteRequest{Path: at.node, Version: -1})
}

// create creates a znode and increments its folder's version, which lets other clients detect that
// the znode was recreated.
func (p *planner) create(at place, op dcs.Op) {
	flags := int32(zk.FlagPersistent)
	if op.Session != "" {
		flags = zk.FlagEphemeral
	}
	p.writes = append(p.writes, &zk.CreateRequest{Path: at.node, Data: data(op), Acl: p.store.cfg.ACL, Flags: flags})
	if !p.bumped[at.folder] {
		p.bumped[at.folder] = true
		p.bumps = append(p.bumps, &zk.SetDataRequest{Path: at.folder, Data: []byte{}, Version: -1})
	}
}

// data returns a non-nil value, because ZooKeeper distinguishes null from empty data and some tools
// fail on null.
func data(op dcs.Op) []byte {
	if op.Value == nil {
		return []byte{}
	}
	return op.Value
}

// revision returns the transaction's zxid, or zero if it wrote no key. Every write includes a
// SetData, whose result has the zxid.
func revision(answers []zk.MultiResponse) dcs.Revision {
	for _, answer := range answers {
		if answer.Stat != nil {
			return dcs.Revision(answer.Stat.Mzxid) //nolint:gosec // zxids are positive
		}
	}
	return 0
}

// size returns the packet size of the plan, excluding the length prefix.
func (p *plan) size() int {
	const (
		integer = 4
		header  = integer + 1 + integer
	)
	size := integer + integer + header // request header and terminator
	for _, op := range p.ops() {
		size += header
		switch op := op.(type) {
		case *zk.CheckVersionRequest:
			size += integer + len(op.Path) + integer
		case *zk.DeleteRequest:
			size += integer + len(op.Path) + integer
		case *zk.SetDataRequest:
			size += integer + len(op.Path) + integer + len(op.Data) + integer
		case *zk.CreateRequest:
			size += integer + len(op.Path) + integer + len(op.Data) + integer + integer
			for _, acl := range op.Acl {
				size += integer + integer + len(acl.Scheme) + integer + len(acl.ID)
			}
		}
	}
	return size
}

// responseSize returns an upper bound for the size of the server's response to the plan.
func (p *plan) responseSize() int {
	const (
		replyHeader = 16
		header      = 9
		integer     = 4 // an error code, or the length of a path
		stat        = 68
	)
	size := replyHeader + header
	for _, op := range p.ops() {
		size += header + integer
		switch op := op.(type) {
		case *zk.SetDataRequest:
			size += stat
		case *zk.CreateRequest:
			size += len(op.Path)
		}
	}
	return size
}

package zk

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/go-zookeeper/zk"

	"github.com/pghad/pghad/dcs"
)

const (
	// maxAttempts limits the retries of a transaction that conflicts with concurrent writes.
	maxAttempts = 100
	// maxPacket is ZooKeeper's default packet size limit (jute.maxbuffer). The server drops the
	// connection of a client that exceeds it.
	maxPacket = 1<<20 - 1
	// lengthPrefix is the size of the length that precedes each packet.
	lengthPrefix = 4
	// maxSessionResponse is the size of a session's receive buffer. A session's connection reads no
	// values, and this is enough for the response to a transaction with about 1,600 writes.
	maxSessionResponse = 128 << 10
)

// commit applies a validated transaction optimistically. It reads the keys, evaluates the guards,
// and sends a multi that succeeds only if the keys are unchanged. If they have changed, it starts
// over.
func (s *Store) commit(ctx context.Context, l *link, c call, txn dcs.Txn) (dcs.Revision, error) {
	for range maxAttempts {
		seen, err := s.readKeys(ctx, l, txn)
		if err != nil {
			return 0, c.translate(ctx, s.ctx, false, err)
		}
		p := s.plan(txn, seen)
		if size := p.size(); size > maxPacket {
			return 0, fmt.Errorf("%s %s: transaction of %d bytes exceeds ZooKeeper's limit of %d: %w", c.name, c.object, size, maxPacket, dcs.ErrInvalid)
		}
		if l.keep && p.responseSize() > maxSessionResponse {
			return 0, fmt.Errorf("%s %s: too many operations for one transaction in a session: %w", c.name, c.object, dcs.ErrInvalid)
		}
		// Do not send anything if the caller has canceled in the meantime.
		if err := c.beforeSending(ctx, s.ctx); err != nil {
			return 0, err
		}
		answers, err := do(ctx, l, func(conn *zk.Conn) ([]zk.MultiResponse, error) { return conn.Multi(p.ops()...) })
		switch {
		case err == nil && p.refused != "":
			return 0, fmt.Errorf("%s %s: key %s: %w", c.name, c.object, p.refused, dcs.ErrConflict)
		case err == nil:
			return revision(answers), nil
		case !errors.Is(classify(err), dcs.ErrConflict):
			return 0, c.translate(ctx, s.ctx, true, err)
		}
		// The ensemble has ordered the rejected multi after the write that it conflicted with, so
		// the next read sees at least that write.
	}
	return 0, fmt.Errorf("%s %s: conflicted with concurrent writes %d times: %w", c.name, c.object, maxAttempts, dcs.ErrUnavailable)
}

// view is the state that readKeys observed.
type view struct {
	folders map[string]int32    // version of each parent znode (folder), read before its children
	nodes   map[string]*zk.Stat // by key; nil if absent
}

// readKeys reads the state of all keys in a transaction, and creates their folders if necessary.
func (s *Store) readKeys(ctx context.Context, l *link, txn dcs.Txn) (view, error) {
	seen := view{folders: map[string]int32{}, nodes: map[string]*zk.Stat{}}
	var folders, keys []string
	note := func(key string) {
		if _, known := seen.nodes[key]; known {
			return
		}
		seen.nodes[key] = nil
		keys = append(keys, key)
		folder := s.tree.place(key).folder
		if _, known := seen.folders[folder]; !known {
			seen.folders[folder] = 0
			folders = append(folders, folder)
		}
	}
	for _, g := range txn.If {
		note(g.Key)
	}
	for _, op := range txn.Then {
		note(op.Key)
	}
	versions := make([]int32, len(folders))
	err := each(len(folders), func(i int) error {
		version, err := s.folderVersion(ctx, l, folders[i])
		versions[i] = version
		return err
	})
	if err != nil {
		return view{}, err
	}
	stats := make([]*zk.Stat, len(keys))
	err = each(len(keys), func(i int) error {
		stat, err := exists(ctx, l, s.tree.place(keys[i]).node)
		stats[i] = stat
		return err
	})
	for i, folder := range folders {
		seen.folders[folder] = versions[i]
	}
	for i, key := range keys {
		seen.nodes[key] = stats[i]
	}
	return seen, err
}

// folderVersion returns the version of a folder, creating it if necessary.
func (s *Store) folderVersion(ctx context.Context, l *link, folder string) (int32, error) {
	stat, err := exists(ctx, l, folder)
	if err == nil && stat == nil {
		if err = s.makeFolder(ctx, l, folder); err == nil {
			stat, err = exists(ctx, l, folder)
		}
	}
	switch {
	case err != nil:
		return 0, err
	case stat == nil:
		return 0, fmt.Errorf("folder %s was deleted immediately after it was created", folder)
	default:
		return stat.Version, nil
	}
}

// makeFolder creates a folder and its parents.
func (s *Store) makeFolder(ctx context.Context, l *link, folder string) error {
	_, err := do(ctx, l, func(conn *zk.Conn) (string, error) {
		return conn.Create(folder, []byte{}, zk.FlagPersistent, s.cfg.ACL)
	})
	switch {
	case err == nil || errors.Is(err, zk.ErrNodeExists):
		return nil
	case !errors.Is(err, zk.ErrNoNode):
		return err
	}
	if err := s.makeFolder(ctx, l, folder[:strings.LastIndexByte(folder, '/')]); err != nil {
		return err
	}
	return s.makeFolder(ctx, l, folder)
}

// exists returns a znode's stat, or nil if the znode does not exist.
func exists(ctx context.Context, l *link, path string) (*zk.Stat, error) {
	return do(ctx, l, func(conn *zk.Conn) (*zk.Stat, error) {
		found, stat, err := conn.Exists(path)
		if err != nil || !found {
			return nil, err
		}
		return stat, nil
	})
}

// each calls the given function concurrently for the indexes 0 to n-1, and returns the error with
// the lowest index.
func each(n int, do func(i int) error) error {
	var wg sync.WaitGroup
	errs := make([]error, n)
	for i := range n {
		wg.Go(func() { errs[i] = do(i) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

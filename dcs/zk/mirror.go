package zk

import (
	"context"
	"errors"
	"sync"

	"github.com/go-zookeeper/zk"
)

// mirror caches the znodes read through one connection until a watch reports a change. A ZooKeeper
// watch fires once, before the client can read the changed data, so entries are invalidated in time
// and a new watch is set only on the next read. All watches of a store share the mirror, because
// each ZooKeeper watch uses memory until it fires.
type mirror struct {
	link *link

	mu        sync.Mutex
	nodes     map[string]*cacheEntry[*node]
	folders   map[string]*cacheEntry[[]string]
	followers map[chan<- struct{}]bool
}

var _ reader = (*mirror)(nil)

// cacheEntry holds a value once it has been read. An entry is invalidated by removing it from its
// map, so a read that started earlier fills an entry that is no longer reachable.
type cacheEntry[T any] struct {
	read  bool
	value T
}

// follow registers a channel that receives a non-blocking send after every cache invalidation.
func (m *mirror) follow(signal chan<- struct{}) (stop func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.followers == nil {
		m.followers = map[chan<- struct{}]bool{}
	}
	m.followers[signal] = true
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.followers, signal)
	}
}

// event invalidates the changed path. The client calls it for each event before reading further
// responses.
func (m *mirror) event(e zk.Event) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e.Type != zk.EventNodeChildrenChanged {
		delete(m.nodes, e.Path)
	}
	if e.Type != zk.EventNodeDataChanged {
		delete(m.folders, e.Path)
	}
	for signal := range m.followers {
		select {
		case signal <- struct{}{}:
		default:
		}
	}
}

// forget clears the cache, because changes may have been hidden from this client.
func (m *mirror) forget() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nodes = nil
	m.folders = nil
	for signal := range m.followers {
		select {
		case signal <- struct{}{}:
		default:
		}
	}
}

func (m *mirror) node(ctx context.Context, path string) (*node, error) {
	return readThrough(ctx, m, &m.nodes, path, func(conn *zk.Conn) (*node, bool, error) {
		data, stat, _, err := conn.GetW(path)
		found, err := nodeOf(data, stat, err)
		return found, found != nil, err // GetW sets no watch on a missing znode
	})
}

func (m *mirror) children(ctx context.Context, path string) ([]string, error) {
	return readThrough(ctx, m, &m.folders, path, func(conn *zk.Conn) ([]string, bool, error) {
		for {
			names, _, _, err := conn.ChildrenW(path)
			if !errors.Is(err, zk.ErrNoNode) {
				return names, err == nil, err
			}
			// Watch for the creation of the folder.
			found, _, _, err := conn.ExistsW(path)
			if err != nil || !found {
				return nil, err == nil, err
			}
		}
	})
}

// readThrough returns the cached value for path, or reads it. The result is cached only if a watch
// was set and no change was reported since the read started.
func readThrough[T any](ctx context.Context, m *mirror, all *map[string]*cacheEntry[T], path string, read func(*zk.Conn) (T, bool, error)) (T, error) {
	m.mu.Lock()
	mine := (*all)[path]
	if mine == nil {
		mine = &cacheEntry[T]{}
		if *all == nil {
			*all = map[string]*cacheEntry[T]{}
		}
		(*all)[path] = mine
	}
	value := mine.value
	known := mine.read
	m.mu.Unlock()
	if known {
		return value, nil
	}
	type result struct {
		value   T
		watched bool
	}
	r, err := do(ctx, m.link, func(conn *zk.Conn) (result, error) {
		value, watched, err := read(conn)
		return result{value, watched}, err
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case err == nil && r.watched:
		mine.value = r.value
		mine.read = true
	case !mine.read && (*all)[path] == mine:
		delete(*all, path)
	}
	return r.value, err
}

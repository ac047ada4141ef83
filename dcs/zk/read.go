package zk

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/go-zookeeper/zk"

	"github.com/pghad/pghad/dcs"
)

// reader reads znodes through one connection. It returns nil without an error for a missing znode.
type reader interface {
	node(ctx context.Context, path string) (*node, error)
	children(ctx context.Context, path string) ([]string, error)
}

// node is a znode with its data. Callers must not modify it.
type node struct {
	data []byte
	stat zk.Stat
}

func (n *node) kv(key string) dcs.KV {
	return dcs.KV{
		Key:      key,
		Value:    bytes.Clone(n.data),
		Revision: dcs.Revision(n.stat.Mzxid), //nolint:gosec // zxids are positive
		Created:  dcs.Revision(n.stat.Czxid), //nolint:gosec // zxids are positive
		Session:  sessionID(n.stat.EphemeralOwner),
	}
}

// uncached is a reader that always queries the server.
type uncached struct{ link *link }

func (p uncached) node(ctx context.Context, path string) (*node, error) {
	return do(ctx, p.link, func(conn *zk.Conn) (*node, error) {
		data, stat, err := conn.Get(path)
		return nodeOf(data, stat, err)
	})
}

func (p uncached) children(ctx context.Context, path string) ([]string, error) {
	return do(ctx, p.link, func(conn *zk.Conn) ([]string, error) {
		names, _, err := conn.Children(path)
		if errors.Is(err, zk.ErrNoNode) {
			return nil, nil
		}
		return names, err
	})
}

func nodeOf(data []byte, stat *zk.Stat, err error) (*node, error) {
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil //nolint:nilnil // see reader
	}
	if err != nil {
		return nil, err
	}
	return &node{data: data, stat: *stat}, nil
}

// list returns all keys with the prefix in sorted order. Each key is read after list was called,
// but the result is not a snapshot.
func list(ctx context.Context, r reader, t tree, prefix string) ([]dcs.KV, error) {
	var kvs []dcs.KV
	for folders := []folder{t.above(prefix)}; len(folders) > 0; {
		contents := make([]content, len(folders))
		err := each(len(folders), func(i int) (err error) {
			contents[i], err = listFolder(ctx, r, folders[i], prefix)
			return err
		})
		if err != nil {
			return nil, err
		}
		folders = nil
		for _, c := range contents {
			kvs = append(kvs, c.kvs...)
			folders = append(folders, c.folders...)
		}
	}
	slices.SortFunc(kvs, func(a, b dcs.KV) int { return strings.Compare(a.Key, b.Key) })
	return kvs, nil
}

// content holds the matching keys in a folder, and the subfolders that may contain more.
type content struct {
	kvs     []dcs.KV
	folders []folder
}

func listFolder(ctx context.Context, r reader, f folder, prefix string) (content, error) {
	names, err := r.children(ctx, f.path())
	if err != nil {
		return content{}, err
	}
	var (
		c    content
		keys []string
	)
	for _, name := range names {
		if key, ok := f.keyOf(name); ok {
			if strings.HasPrefix(key, prefix) {
				keys = append(keys, key)
			}
		} else if sub, ok := f.folderOf(name); ok && sub.mayHave(prefix) {
			c.folders = append(c.folders, sub)
		}
	}
	nodes := make([]*node, len(keys))
	err = each(len(keys), func(i int) (err error) {
		nodes[i], err = r.node(ctx, f.tree.place(keys[i]).node)
		return err
	})
	for i, key := range keys {
		if nodes[i] != nil { // it may have been deleted since the listing
			c.kvs = append(c.kvs, nodes[i].kv(key))
		}
	}
	return c, err
}

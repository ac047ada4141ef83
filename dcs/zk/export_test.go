package zk

import (
	"context"
	"strings"
)

// Classify exposes classify to tests.
var Classify = classify

// MaxPacket exposes maxPacket to tests.
const MaxPacket = maxPacket

// MaxAttempts exposes maxAttempts to tests.
const MaxAttempts = maxAttempts

// MinDialWait exposes minDialWait to tests.
const MinDialWait = minDialWait

// PlaceOf returns the folder and znode paths of a key.
func PlaceOf(root, key string) (folder, node string) {
	at := tree{root: root}.place(key)
	return at.folder, at.node
}

// KeyAt returns the key that is stored at a znode path, if any.
func KeyAt(root, path string) (string, bool) {
	f := folder{tree: tree{root: root}}
	below, ok := strings.CutPrefix(path, root)
	if !ok {
		return "", false
	}
	names := strings.Split(below[1:], "/")
	for _, name := range names[:len(names)-1] {
		if f, ok = f.folderOf(name); !ok {
			return "", false
		}
	}
	return f.keyOf(names[len(names)-1])
}

// WithLookup returns a copy of c that resolves host names with lookup.
func (c Config) WithLookup(lookup func(context.Context, string) ([]string, error)) Config {
	c.lookup = lookup
	return c
}

package zk

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/pghad/pghad/dcs"
)

const (
	// maxFolders is the number of leading key segments that become parent znodes (folders). In the
	// layout of package ha, these are the namespace and the cluster name. Deeper folders would
	// remain after short-lived keys are deleted, and each would cost a request when listing.
	maxFolders = 2
	// sessionsFolder holds one ephemeral znode per session. No escaped key segment can have this
	// name.
	sessionsFolder = "/%sessions"
)

// tree maps keys to ZooKeeper paths.
type tree struct {
	root string // chroot path; "" is the ZooKeeper root
}

// place is the location of a key.
type place struct {
	folder string // path of the folder
	node   string // path of the key's znode
}

// path returns the absolute form of a path relative to the root.
func (t tree) path(below string) string {
	if t.root+below == "" {
		return "/"
	}
	return t.root + below
}

// session returns the path of a session's marker znode.
func (t tree) session(id int64) string { return t.path(sessionsFolder + "/" + string(sessionID(id))) }

// place returns the location of a valid key.
func (t tree) place(key string) place {
	segments := strings.Split(key[1:], "/")
	n := min(maxFolders, len(segments)-1)
	for i, segment := range segments {
		if i < n {
			segments[i] = escapeFolder(segment)
		} else {
			segments[i] = escape(segment)
		}
	}
	folder := ""
	if n > 0 {
		folder = "/" + strings.Join(segments[:n], "/")
	}
	return place{folder: t.path(folder), node: t.path(folder + "/:" + strings.Join(segments[n:], ":"))}
}

// folder is a folder that is traversed when listing keys.
type folder struct {
	tree  tree
	below string // path relative to the root
	key   string // key prefix of its contents, without the trailing slash
	depth int
}

// above returns the deepest folder that contains all keys with the prefix.
func (t tree) above(prefix string) folder {
	segments := strings.Split(prefix[1:], "/")
	f := folder{tree: t}
	for _, segment := range segments[:min(maxFolders, len(segments)-1)] {
		f = f.sub(segment)
	}
	return f
}

func (f folder) sub(segment string) folder {
	return folder{
		tree:  f.tree,
		below: f.below + "/" + escapeFolder(segment),
		key:   f.key + "/" + segment,
		depth: f.depth + 1,
	}
}

func (f folder) path() string { return f.tree.path(f.below) }

// child returns the path of a znode in the folder.
func (f folder) child(name string) string { return f.tree.path(f.below + "/" + name) }

// keyOf returns the key stored in the named znode, if the name is one that this package could have
// created.
func (f folder) keyOf(name string) (string, bool) {
	if !strings.HasPrefix(name, ":") {
		return "", false
	}
	segments := strings.Split(name[1:], ":")
	for i, escaped := range segments {
		segment, err := url.PathUnescape(escaped)
		if err != nil {
			return "", false
		}
		segments[i] = segment
	}
	key := f.key + "/" + strings.Join(segments, "/")
	// Other programs can create znodes with any name.
	if dcs.ValidateKey(key) != nil || f.tree.place(key).node != f.child(name) {
		return "", false
	}
	return key, true
}

// folderOf returns the named subfolder, if the name is a valid folder name.
func (f folder) folderOf(name string) (folder, bool) {
	segment, err := url.PathUnescape(name)
	if err != nil || f.depth == maxFolders {
		return folder{}, false
	}
	if dcs.ValidateKey("/"+segment) != nil || strings.Contains(segment, "/") {
		return folder{}, false
	}
	sub := f.sub(segment)
	return sub, sub.path() == f.child(name)
}

// mayHave reports whether the folder can contain keys with the prefix.
func (f folder) mayHave(prefix string) bool {
	return strings.HasPrefix(f.key+"/", prefix) || strings.HasPrefix(prefix, f.key+"/")
}

// escape percent-encodes the characters that ZooKeeper does not allow, the percent sign, and the
// colon, which separates segments.
func escape(segment string) string {
	if !strings.ContainsFunc(segment, special) {
		return segment
	}
	var b strings.Builder
	for _, r := range segment {
		if !special(r) {
			b.WriteRune(r)
			continue
		}
		for _, octet := range []byte(string(r)) {
			b.WriteString("%" + strings.ToUpper(strconv.FormatUint(0x100|uint64(octet), 16)[1:]))
		}
	}
	return b.String()
}

// escapeFolder is like escape, but also avoids the reserved name "zookeeper".
func escapeFolder(segment string) string {
	if segment == "zookeeper" {
		return "%7Aookeeper"
	}
	return escape(segment)
}

func special(r rune) bool { return r == ':' || r == '%' || disallowed(r) }

// disallowed reports whether ZooKeeper rejects r in a path. ZooKeeper checks UTF-16 code units and
// rejects surrogates.
func disallowed(r rune) bool {
	control := r <= 0x1f || r >= 0x7f && r <= 0x9f
	surrogateOrPrivate := r >= 0xd800 && r <= 0xf8ff
	return control || surrogateOrPrivate || r >= 0xfff0
}

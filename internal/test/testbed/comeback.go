package testbed

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// Comeback describes how a node rejoined a primary.
type Comeback struct {
	// Steps lists the actions that the agent logged, in order: follow, rewind or clone.
	Steps []string
	// Copied reports whether the data directory itself shows a clone or a rewind, regardless of
	// what the agent logged.
	Copied bool
}

// Followed reports whether the node rejoined with its existing data, without a rewind or clone.
func (c Comeback) Followed() bool {
	return !c.Copied && len(c.Steps) > 0 && !slices.ContainsFunc(c.Steps, func(step string) bool { return step != stepFollow })
}

// String returns a one-line summary.
func (c Comeback) String() string {
	text := strings.Join(c.Steps, ", ")
	if text == "" {
		text = "no rejoin logged"
	}
	if c.Copied {
		text += "; its data was copied"
	}
	return text
}

const stepFollow = "follow"

// comebackStep matches the log lines in which an agent starts to follow a primary, rewind or clone.
var comebackStep = regexp.MustCompile(`\bmsg=(?:(following)\b|rebuilding\b.*\bhow=([a-z]+)|"cloning alongside )`)

// Traces is a baseline of a node's log and data directory. Comeback reports the changes since then.
type Traces struct {
	node *clusterNode
	log  int64  // log size
	data string // result of copyFingerprint
}

// Traces records the current state of a node's log and data directory.
func (c *Cluster) Traces(name string) (Traces, error) {
	node, err := c.node(name)
	if err != nil {
		return Traces{}, err
	}
	t := Traces{node: node}
	info, err := os.Stat(node.log())
	switch {
	case err == nil:
		t.log = info.Size()
	case !errors.Is(err, os.ErrNotExist):
		return Traces{}, fmt.Errorf("log of node %s: %w", name, err)
	}
	if t.data, err = copyFingerprint(node.data()); err != nil {
		return Traces{}, fmt.Errorf("data of node %s: %w", name, err)
	}
	return t, nil
}

// Comeback reports how the node has rejoined since the baseline was taken.
func (t Traces) Comeback() (Comeback, error) {
	mark, err := copyFingerprint(t.node.data())
	if err != nil {
		return Comeback{}, fmt.Errorf("data of node %s: %w", t.node.name, err)
	}
	back := Comeback{Copied: mark != t.data}
	log, err := os.Open(t.node.log())
	if err != nil {
		return Comeback{}, fmt.Errorf("log of node %s: %w", t.node.name, err)
	}
	defer func() { _ = log.Close() }() // read-only
	if _, err := log.Seek(t.log, io.SeekStart); err != nil {
		return Comeback{}, fmt.Errorf("log of node %s: %w", t.node.name, err)
	}
	lines := bufio.NewScanner(log)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		switch found := comebackStep.FindStringSubmatch(lines.Text()); {
		case found == nil:
		case found[1] != "":
			back.Steps = append(back.Steps, stepFollow)
		default:
			back.Steps = append(back.Steps, cmp.Or(found[2], "clone"))
		}
	}
	if err := lines.Err(); err != nil {
		return Comeback{}, fmt.Errorf("log of node %s: %w", t.node.name, err)
	}
	return back, nil
}

// copyFingerprint returns a fingerprint that changes after a clone or rewind. A clone creates a new
// directory, and both pg_rewind and pg_basebackup write a backup_label, which PostgreSQL renames at
// startup.
func copyFingerprint(data string) (string, error) {
	var mark strings.Builder
	for _, path := range []string{data, filepath.Join(data, "backup_label"), filepath.Join(data, "backup_label.old")} {
		info, err := os.Stat(path)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&mark, "%s inode %d", info.Name(), inode(info))
		if !info.IsDir() {
			fmt.Fprintf(&mark, " of %s", info.ModTime())
		}
		mark.WriteString("; ")
	}
	return mark.String(), nil
}

func inode(info os.FileInfo) uint64 {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0
	}
	return stat.Ino
}

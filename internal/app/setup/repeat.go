package setup

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/pghad/pghad/internal/osuser"
)

// completedInit is the file with a hash of the arguments of a successful pghad init. The cluster
// description cannot serve instead, because it changes when nodes are added or moved.
const completedInit = "init.sha256"

// digest must return the same result for the same arguments in later versions.
func (o Options) digest(cluster Cluster) string {
	text, _ := json.Marshal([]any{cluster, o.Place.dataDir(cluster.Name), o.Place.BinDir, o.Database, o.StoreFiles}) // only strings
	text = append(text, o.Locale...)
	source := ""
	if o.Source != nil {
		source = o.Source.String()
	}
	if o.Site != nil {
		source = o.Site.digest()
	}
	if source != "" || len(o.Settings) > 0 || o.Credentials != (Credentials{}) {
		more, _ := json.Marshal([]any{source, o.Settings, o.Credentials}) // only strings
		text = append(text, more...)
	}
	return fmt.Sprintf("%x\n", sha256.Sum256(text))
}

// sorted returns the cluster with its nodes in the order of their names.
func (c *Cluster) sorted() Cluster {
	sorted := *c
	sorted.Nodes = slices.SortedFunc(slices.Values(c.Nodes), func(a, b Node) int { return cmp.Compare(a.Name, b.Name) })
	sorted.Witnesses = slices.Sorted(slices.Values(c.Witnesses))
	return sorted
}

// markCompleted records that the node was created and started with these arguments of New.
func markCompleted(cluster Cluster, opts Options) error {
	return opts.Place.replace(opts.Place.authorityFile(completedInit, opts.digest(cluster.sorted())))
}

// completed reports whether markCompleted was called with the same arguments for the existing node.
func completed(cluster Cluster, opts Options) bool {
	_, missing := osuser.Access(opts.Place.File, os.Stat)
	recorded, _, err := opts.Place.read(completedInit)
	// Earlier releases have recorded the nodes in the order of the command line.
	matches := recorded == opts.digest(cluster.sorted()) || recorded == opts.digest(cluster)
	return missing == nil && err == nil && matches
}

// InRecordedOrder returns the cluster with its nodes in the order in which this host has recorded them.
func (p Place) InRecordedOrder(cluster Cluster) Cluster {
	var recorded Cluster
	if text, _, err := p.read(authorityPlan); err != nil || json.Unmarshal([]byte(text), &recorded) != nil {
		return cluster
	}
	cluster.Nodes = slices.SortedStableFunc(slices.Values(cluster.Nodes), func(a, b Node) int {
		return cmp.Compare(slices.Index(recorded.Nodes, a), slices.Index(recorded.Nodes, b))
	})
	return cluster
}

package setup

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"

	"github.com/pghad/pghad/internal/osuser"
)

// completedInit is the file with a hash of the arguments of a successful pghad init. The cluster
// description cannot serve instead, because it changes when nodes are added or moved.
const completedInit = "init.sha256"

// digest must return the same result for the same arguments in later versions.
func (o Options) digest(cluster Cluster) string {
	text, _ := json.Marshal([]any{cluster, o.Place.dataDir(cluster.Name), o.Place.BinDir, o.Database, o.StoreFiles}) // only strings
	return fmt.Sprintf("%x\n", sha256.Sum256(append(text, o.Locale...)))
}

// markCompleted records that the node was created and started with these arguments of New.
func markCompleted(cluster Cluster, opts Options) error {
	return opts.Place.replace(opts.Place.authorityFile(completedInit, opts.digest(cluster)))
}

// completed reports whether markCompleted was called with the same arguments for the existing node.
func completed(cluster Cluster, opts Options) bool {
	_, missing := osuser.Access(opts.Place.File, os.Stat)
	recorded, _, err := opts.Place.read(completedInit)
	return missing == nil && err == nil && recorded == opts.digest(cluster)
}

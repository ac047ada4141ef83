package record

import (
	"encoding/json"
	"time"

	"github.com/pghad/pghad/dcs"
)

// Rec is a decoded record together with its revision, which guards the next write. A record that
// does not exist has revision zero.
type Rec[T any] struct {
	Value    T
	Revision dcs.Revision
}

// Exists reports whether the key exists.
func (r Rec[T]) Exists() bool { return r.Revision != 0 }

// Guard returns a guard that holds if the record has not changed since it was read.
func (r Rec[T]) Guard(key string) dcs.Guard {
	if r.Revision == 0 {
		return dcs.Guard{Key: key, Absent: true}
	}
	return dcs.Guard{Key: key, Revision: r.Revision}
}

// Config is the value of `config`, the cluster-wide configuration. The program that uses it defines
// the keys and the format of the values; Node and Operator only pass them through.
type Config struct {
	Format  int       `json:"format"`
	Version uint64    `json:"version"` // increases with each change
	Nonce   string    `json:"nonce"`   // distinguishes different records with the same version
	Changed time.Time `json:"changed"` // time of the change, for display
	By      string    `json:"by,omitempty"`
	// Values holds the keys that are set. Each node uses its local value for all other keys.
	Values map[string]json.RawMessage `json:"values"`
	// Pause shows maintenance mode to Patroni's tools, which read it from this record. Nodes use
	// the Maintenance records instead, and the leader keeps Pause consistent with them.
	Pause bool `json:"pause,omitempty"`
	// Patroni holds the Patroni configuration keys that patronictl edit-config has written directly
	// to the record. Nodes ignore them, but a program may translate them into Values. They are
	// never written back.
	Patroni map[string]json.RawMessage `json:"-"`
}

// ConfigState describes which version of `config` a node has applied.
type ConfigState struct {
	Version uint64 `json:"version"` // the applied version; 0 for none
	Nonce   string `json:"nonce,omitempty"`
	// Pending lists the keys, cluster-wide or local, whose changes require an agent restart.
	Pending []string `json:"pending,omitempty"`
	Problem string   `json:"problem,omitempty"` // why the node has not applied a newer version
	// Unsupported is true if the node's program never applies the cluster-wide configuration.
	Unsupported bool `json:"unsupported,omitempty"`
	// Settings identifies the values of the settings that should be equal on all nodes, by key. Most
	// values are hashes. It is nil if the node does not publish its settings.
	Settings map[string]string `json:"settings,omitempty"`
	// Certificate is nil unless the node has a certificate from pghad init and enforces revocations.
	Certificate *NodeCertificate `json:"certificate,omitempty"`
}

// NodeCertificate describes the certificate from pghad init that a node uses for new connections.
type NodeCertificate struct {
	Node   string    `json:"node"`             // the node that it was issued to
	Issued time.Time `json:"issued,omitzero"`  // zero if an earlier release has issued it
	CAKey  bool      `json:"ca_key,omitempty"` // the host also has the CA key
}

package record

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// Tags holds a node's published tags, with the same names and values as in Patroni. The tags
// nofailover and failover_priority are fields of Member instead.
type Tags struct {
	NoLoadBalance bool   // load balancers should not send reads to the node
	CloneFrom     bool   // other nodes may clone from it instead of the primary
	ReplicateFrom string // the node that it streams from instead of the primary
	Free          map[string]string
}

const (
	tagNoLoadBalance = "noloadbalance"
	tagCloneFrom     = "clonefrom"
	tagReplicateFrom = "replicatefrom"
)

// reservedTags lists the names that custom tags cannot use because pghad or Patroni defines them.
var reservedTags = []string{
	tagNoLoadBalance, tagCloneFrom, tagReplicateFrom, "nofailover", "failover_priority", "nosync", "sync_priority", "nostream",
}

// maxFreeTags and maxTag limit the size of a member record, which every node must read.
const (
	maxFreeTags = 32
	maxTag      = 256
)

// IsZero reports whether no tag is set.
func (t Tags) IsZero() bool {
	return !t.NoLoadBalance && !t.CloneFrom && t.ReplicateFrom == "" && len(t.Free) == 0
}

// Equal reports whether t and other have the same tags.
func (t Tags) Equal(other Tags) bool {
	return t.NoLoadBalance == other.NoLoadBalance && t.CloneFrom == other.CloneFrom &&
		t.ReplicateFrom == other.ReplicateFrom && maps.Equal(t.Free, other.Free)
}

// Check validates the tags of the given node.
func (t Tags) Check(node string) error {
	if t.ReplicateFrom != "" {
		if err := ValidName("node", t.ReplicateFrom); err != nil {
			return fmt.Errorf("%s: %w", tagReplicateFrom, err)
		}
		if t.ReplicateFrom == node {
			return fmt.Errorf("%s: %s is this node; specify another node", tagReplicateFrom, node)
		}
	}
	if len(t.Free) > maxFreeTags {
		return fmt.Errorf("too many custom tags: %d, the limit is %d", len(t.Free), maxFreeTags)
	}
	for _, name := range slices.Sorted(maps.Keys(t.Free)) {
		switch {
		case name == "" || len(name) > maxTag || len(t.Free[name]) > maxTag:
			return fmt.Errorf("invalid tag %.40q: the name must not be empty, and name and value are limited to %d bytes", name, maxTag)
		case slices.Contains(reservedTags, name):
			return fmt.Errorf("tag %s is reserved; use another name for a custom tag", name)
		}
	}
	return nil
}

// Map returns the tags by name. Boolean tags are included only if they are true.
func (t Tags) Map() map[string]any {
	all := make(map[string]any, len(t.Free)+3)
	for name, text := range t.Free {
		all[name] = text
	}
	if t.NoLoadBalance {
		all[tagNoLoadBalance] = true
	}
	if t.CloneFrom {
		all[tagCloneFrom] = true
	}
	if t.ReplicateFrom != "" {
		all[tagReplicateFrom] = t.ReplicateFrom
	}
	return all
}

// MarshalJSON encodes the tags as one flat object.
func (t Tags) MarshalJSON() ([]byte, error) {
	data, err := json.Marshal(t.Map())
	if err != nil {
		return nil, fmt.Errorf("tags: %w", err)
	}
	return data, nil
}

// UnmarshalJSON decodes a flat object. A custom tag that is not a string is kept as its JSON text.
func (t *Tags) UnmarshalJSON(data []byte) error {
	var all map[string]json.RawMessage
	if err := json.Unmarshal(data, &all); err != nil {
		return fmt.Errorf("tags: %w", err)
	}
	*t = Tags{}
	for name, raw := range all {
		var err error
		switch name {
		case tagNoLoadBalance:
			err = json.Unmarshal(raw, &t.NoLoadBalance)
		case tagCloneFrom:
			err = json.Unmarshal(raw, &t.CloneFrom)
		case tagReplicateFrom:
			err = json.Unmarshal(raw, &t.ReplicateFrom)
		default:
			if t.Free == nil {
				t.Free = map[string]string{}
			}
			var text string
			if json.Unmarshal(raw, &text) != nil {
				text = string(raw)
			}
			t.Free[name] = text
		}
		if err != nil {
			return fmt.Errorf("tag %s: %w", name, err)
		}
	}
	return nil
}

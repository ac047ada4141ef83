package stored

import (
	"cmp"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
)

// Repair is the value of `repairs/<id>`. It records that an operator has restarted the embedded
// store from one member, and has declared the members that were not running lost.
type Repair struct {
	ID       string       `json:"-"` // taken from the key
	Revision dcs.Revision `json:"-"`
	Format   int          `json:"format"`
	Node     string       `json:"node"`     // the node on which the store was repaired
	PeerURL  string       `json:"peer_url"` // the address of that node's member at the time
	At       time.Time    `json:"at"`
	Lost     []string     `json:"lost"`
}

func (c *parser) addRepair(id string, kv dcs.KV) error {
	repair, err := decodeValue[Repair](c.cache, kv)
	if err != nil {
		return err
	}
	repair.ID = id
	repair.Revision = kv.Revision
	c.Repairs = append(c.Repairs, repair)
	slices.SortFunc(c.Repairs, func(a, b Repair) int { return cmp.Compare(a.Revision, b.Revision) })
	return nil
}

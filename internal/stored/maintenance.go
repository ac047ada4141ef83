package stored

import (
	"slices"
	"time"

	"github.com/pghad/pghad/ha/record"
)

// Maintenance holds the three maintenance records.
type Maintenance struct {
	Mode   record.Rec[record.MaintenanceMode]
	Since  record.Rec[string] // RFC 3339, unparsed
	Master record.Rec[string] // the primary when maintenance began
}

// On reports whether maintenance mode is in effect, so that no node may change its role or start or
// stop its server automatically. It remains true until the end of maintenance is confirmed.
func (m Maintenance) On() bool { return m.Mode.Value != record.MaintenanceOff }

// ShowsPause reports whether Config.Pause should be set. It is false while any running node is too
// old to read a record with that field.
func (c Cluster) ShowsPause() bool {
	return c.Maintenance.On() && !slices.ContainsFunc(c.Members, func(h Host) bool { return h.Value.Pause == nil })
}

// Time returns Since as a time, or zero if it is invalid.
func (m Maintenance) Time() time.Time {
	at, err := time.Parse(time.RFC3339, m.Since.Value)
	if err != nil {
		return time.Time{}
	}
	return at
}

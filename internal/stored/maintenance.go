package stored

import (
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

// Time returns Since as a time, or zero if it is invalid.
func (m Maintenance) Time() time.Time {
	at, err := time.Parse(time.RFC3339, m.Since.Value)
	if err != nil {
		return time.Time{}
	}
	return at
}

package api

import (
	"net/http"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/httpcommand"
)

// timeLayouts are the accepted formats for a time in a request: RFC 3339 and some variants.
var timeLayouts = []string{"2006-01-02T15:04:05Z07:00", "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05Z07", "2006-01-02T15:04Z07:00", "2006-01-02T15:04Z0700", "2006-01-02T15:04Z07"}

// parseScheduleTime parses the time of a scheduled operation. The time must be in the future and
// include a time zone.
func parseScheduleTime(key, text string, now time.Time) (time.Time, error) {
	form := strings.Replace(strings.TrimSpace(text), " ", "T", 1)
	form = strings.ReplaceAll(form, " ", "") // allow a space before the time zone
	for _, layout := range timeLayouts {
		at, err := time.Parse(layout, form)
		switch {
		case err != nil:
		case !at.After(now):
			return time.Time{}, httpcommand.Refuse(http.StatusUnprocessableEntity, "%s: %s is in the past (the current time is %s)",
				key, at.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
		default:
			return at, nil
		}
	}
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04"} {
		if _, err := time.Parse(layout, form); err == nil {
			return time.Time{}, httpcommand.Refuse(http.StatusBadRequest, "%s: %.40q has no time zone; use a format like 2026-01-31T03:00:00+01:00", key, text)
		}
	}
	return time.Time{}, httpcommand.Refuse(http.StatusUnprocessableEntity, "%s: invalid time %.40q; use a format like 2026-01-31T03:00:00+01:00", key, text)
}

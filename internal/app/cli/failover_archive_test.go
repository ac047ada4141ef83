package cli

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/pg/pgctl"
)

func TestFailoverUsesTheArchiveCheck(t *testing.T) {
	t.Parallel()
	for outcome, c := range map[string]struct {
		check archiveCheck
		want  admin.FailoverRequest
	}{
		"ahead":     {archiveCheck{survey: pgctl.ArchiveSurvey{Used: 40, Latest: 38}}, admin.FailoverRequest{AboveTimeline: 40}},
		"not-ahead": {archiveCheck{survey: pgctl.ArchiveSurvey{Used: 4}}, admin.FailoverRequest{AboveTimeline: 4}},
		"unchecked": {archiveCheck{survey: pgctl.ArchiveSurvey{Used: 30}, err: errors.New("outage")}, admin.FailoverRequest{AboveTimeline: 30, SkipTimelines: true}},
	} {
		var request admin.FailoverRequest
		c.check.avoidTimelines(&request)
		require.Equal(t, c.want, request, outcome)
		require.Equal(t, outcome, c.check.outcome())
	}
}

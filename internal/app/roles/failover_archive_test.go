package roles

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/manualfailover"
	"github.com/pghad/pghad/internal/postgres/servercheck"
)

func TestFailoverUsesTheArchiveCheck(t *testing.T) {
	t.Parallel()
	for outcome, c := range map[string]struct {
		check archiveCheck
		want  manualfailover.Archive
	}{
		"ahead":     {archiveCheck{survey: servercheck.ArchiveSurvey{Used: 40, Latest: 38}}, manualfailover.Archive{Highest: 40}},
		"not-ahead": {archiveCheck{survey: servercheck.ArchiveSurvey{Used: 4}}, manualfailover.Archive{Highest: 4}},
		"unchecked": {archiveCheck{survey: servercheck.ArchiveSurvey{Used: 30}, err: errors.New("outage")}, manualfailover.Archive{Highest: 30, Unreadable: true}},
	} {
		require.Equal(t, c.want, *c.check.timelines(), outcome)
		require.Equal(t, outcome, c.check.outcome())
	}
}

package ha

import (
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
)

// TestSparesWaitOnlyForRunningMembers covers a primary whose commits wait for b, which has diverged,
// or for c, which does not stream.
func TestSparesWaitOnlyForRunningMembers(t *testing.T) {
	t.Parallel()
	var seen sparesSeen
	seen.Records.Quorum.Value.Config = quorum.Config{Mode: quorum.ModeQuorum, Primary: testMember("a"), Members: []quorum.Member{testMember("b"), testMember("c")}, K: 1}
	seen.Records.Members = []stored.Host{{Name: "b"}, {Name: "c"}}
	seen.Records.Members[0].Value.Rejoin = "question"
	spares := spares{Clock: clock.NewMock(), Patience: time.Minute}
	_, beside, _ := spares.Answer(seen)
	require.Empty(t, beside)

	seen.Records.Members = seen.Records.Members[:1]
	spared, beside, _ := spares.Answer(seen)
	require.Empty(t, spared, "b's data is still needed")
	require.Equal(t, map[string]string{"b": "question"}, beside)
}

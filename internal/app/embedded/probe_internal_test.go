package embedded

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCallersMustBeAMajority(t *testing.T) {
	t.Parallel()
	members := []Info{{id: 0xa}, {id: 0xb}, {id: 0xc}, {id: 0xd, learner: true}}
	for name, tc := range map[string]struct {
		calls []call
		want  bool
	}{
		"both other voters":        {[]call{{"a", "c"}, {"b", "c"}}, true},
		"one voter, twice":         {[]call{{"a", "c"}, {"a", "c"}}, false},
		"a voter and a learner":    {[]call{{"a", "c"}, {"d", "c"}}, false},
		"calls for another member": {[]call{{"a", "e"}, {"b", "e"}}, false},
	} {
		var seen callers
		for _, c := range tc.calls {
			request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/raft/stream/message/"+c.from, nil)
			request.Header.Set("X-Server-From", c.from)
			request.Header.Set("X-Raft-To", c.to)
			seen.ServeHTTP(httptest.NewRecorder(), request)
		}
		require.Equal(t, tc.want, seen.areMajority(members, members[2]), name)
	}
}

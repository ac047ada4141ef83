package rejoin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/rejoin"
)

func TestNoStream(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		view rejoin.StreamView
		want string
	}{
		"too few restarts":                     {rejoin.StreamView{Restarts: 2, Enough: 3}, ""},
		"no cause found after many restarts":   {rejoin.StreamView{Restarts: 30, Enough: 3, Checked: true}, ""},
		"WAL was removed":                      {rejoin.StreamView{Enough: 3, Checked: true, Found: "removed"}, "removed"},
		"no diagnosis available":               {rejoin.StreamView{Restarts: 3, Enough: 3}, "not streaming after 3 restarts; the required WAL may have been removed"},
		"inconsistent clone":                   {rejoin.StreamView{Restarts: 4, Enough: 3, Checked: true, Incomplete: true}, "not streaming after 4 restarts; the required WAL may have been removed"},
		"inconsistent clone, too few restarts": {rejoin.StreamView{Restarts: 1, Enough: 3, Checked: true, Incomplete: true}, ""},
	} {
		require.Equal(t, test.want, rejoin.NoStream(test.view), name)
	}
}

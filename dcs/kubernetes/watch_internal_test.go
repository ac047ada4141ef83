package kubernetes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/object"
)

func TestWatchContinuesAfterItsVersionHasExpired(t *testing.T) {
	t.Parallel()
	const configMap = `{"kind":"ConfigMap","metadata":{"name":"orders","resourceVersion":"%d"}}`
	for name, refusesAll := range map[string]bool{"a compacted history": false, "a faulty server": true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch query := r.URL.Query(); {
			case !query.Has("watch"):
				_, _ = fmt.Fprintf(w, configMap, 5)
			case query.Has("resourceVersion") || refusesAll:
				_, _ = fmt.Fprint(w, `{"type":"ERROR","object":{"code":410,"message":"too old resource version"}}`)
			default:
				_, _ = fmt.Fprintf(w, `{"type":"ADDED","object":`+configMap+`} {"type":"MODIFIED","object":`+configMap+`}`, 5, 9)
			}
		}))
		defer server.Close()
		opened, err := Open(Config{Access: Access{Server: server.URL}, Name: "orders"})
		require.NoError(t, err)
		store, ok := opened.(*configMapStore)
		require.True(t, ok)

		version, _, err := store.object.Wait(t.Context(), "5")
		require.NoError(t, err, name)
		require.Equal(t, object.Version("5"), version, name)
		version, _, err = store.object.Wait(t.Context(), "5")
		if refusesAll {
			require.ErrorIs(t, err, dcs.ErrUnavailable, "only an error makes the caller back off")
		} else {
			require.NoError(t, err)
			require.Equal(t, object.Version("9"), version)
		}
		require.NoError(t, store.Close())
	}
}

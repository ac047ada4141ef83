package localnode

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAddressOf(t *testing.T) {
	t.Parallel()
	const here = "PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1"
	for _, tt := range []struct {
		name   string
		env    []string
		listen []string
		host   string
		port   int
	}{
		{"route to the store", []string{here}, []string{"127.0.0.1"}, "127.0.0.1", 5432},
		{"one", []string{"PGHAD_POSTGRES_LISTEN=10.1.2.3"}, []string{"10.1.2.3"}, "10.1.2.3", 5432},
		{"first external address", []string{"PGHAD_POSTGRES_LISTEN=localhost, 127.0.0.1, 10.1.2.3, 10.1.2.4"}, []string{"localhost", "127.0.0.1", "10.1.2.3", "10.1.2.4"}, "10.1.2.3", 5432},
		{"wildcard uses the route to the store", []string{here, "PGHAD_POSTGRES_LISTEN=*"}, []string{"*"}, "127.0.0.1", 5432},
		{"IPv4 wildcard", []string{"PGHAD_DCS_ENDPOINTS=http://localhost:1", "PGHAD_POSTGRES_LISTEN=0.0.0.0"}, []string{"0.0.0.0"}, "127.0.0.1", 5432},
		{"connect_address with port", []string{"PGHAD_POSTGRES_LISTEN=*", "PGHAD_POSTGRES_CONNECT_ADDRESS=db1.example.com:6432"}, []string{"*"}, "db1.example.com", 6432},
		{"connect_address only", []string{here, "PGHAD_POSTGRES_CONNECT_ADDRESS=10.1.2.3"}, []string{"10.1.2.3"}, "10.1.2.3", 5432},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			at, err := AddressOf(t.Context(), load(t, t.TempDir(), tt.env...))
			require.NoError(t, err)
			require.Equal(t, Address{tt.listen, tt.host, tt.port}, at)
		})
	}
	_, err := AddressOf(t.Context(), load(t, t.TempDir(), "PGHAD_DCS_ENDPOINTS=http://a..b:1"))
	require.ErrorAs(t, err, &networkPendingError{}, "the name may resolve later")
	require.ErrorContains(t, err, "could not resolve host name a..b")
}

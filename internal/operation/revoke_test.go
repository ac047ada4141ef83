package operation_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

func TestRevokeCertificates(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	o, _ := d.operator("operator")
	require.ErrorIs(t, o.RevokeCertificates(t.Context(), "c"), operation.ErrRefused, "c is running")

	borrower := stored.Member{Format: 1, Config: &record.ConfigState{Certificate: &record.NodeCertificate{Node: "c"}}}
	d.Put(map[string]any{d.keys.Member("c"): nil, d.keys.Member("b"): borrower})
	require.ErrorIs(t, o.RevokeCertificates(t.Context(), "c"), operation.ErrRefused, "b uses the certificate of c")

	d.Put(map[string]any{d.keys.Member("b"): stored.Member{Format: 1}, d.keys.Certificates(): stored.Certificates{Format: 99}})
	require.ErrorIs(t, o.RevokeCertificates(t.Context(), "c"), operation.ErrRefused, "the record is in a newer format")

	// The clock of the CA host is ahead.
	inUse := time.Date(2100, time.January, 1, 0, 0, 0, 0, time.UTC)
	d.Put(map[string]any{d.keys.Certificates(): stored.Certificates{
		Format: 1, RevokedBefore: map[string]time.Time{"a": inUse, "c": inUse}, CAHosts: []string{"a"},
	}})
	require.NoError(t, o.RevokeCertificates(t.Context(), "c"))
	after := d.Records().Certificates.Value
	require.True(t, after.RevokedBefore["c"].After(inUse))
	require.Equal(t, inUse, after.RevokedBefore["a"])
	require.Equal(t, []string{"a"}, after.CAHosts)
}

package dynamodb_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/dynamodb"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/storetest"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	storetest.Run(t, testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreDynamoDB}))
}

// TestMissingTable verifies that a missing table is reported, and that CreateTable creates it.
func TestMissingTable(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	server := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreDynamoDB})
	s, err := dynamodb.Open(t.Context(), dynamodb.Config{Table: "other", Key: "k", Endpoint: server.Endpoints[0]})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	_, err = dcs.Put(t.Context(), s, "/k", nil)
	require.ErrorIs(t, err, dcs.ErrUnavailable)
	require.NoError(t, s.CreateTable(t.Context()))
	require.NoError(t, s.CreateTable(t.Context()))
	_, err = dcs.Put(t.Context(), s, "/k", nil)
	require.NoError(t, err)
}

func TestNewTableMayBeUnknownAtFirst(t *testing.T) {
	t.Parallel()
	require.NoError(t, testbed.UseTestCredentials())
	var described atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".DescribeTable") && described.Add(1) == 1 {
			http.Error(w, `{"__type":"com.amazonaws.dynamodb.v20120810#ResourceNotFoundException"}`, http.StatusBadRequest)
			return
		}
		_, _ = io.WriteString(w, `{"Table":{"TableStatus":"ACTIVE"}}`)
	}))
	defer server.Close()
	s, err := dynamodb.Open(t.Context(), dynamodb.Config{Table: "pghad", Key: "k", Endpoint: server.URL})
	require.NoError(t, err)
	require.NoError(t, s.CreateTable(t.Context()))
	require.EqualValues(t, 2, described.Load())
	require.NoError(t, s.Close())
}

// TestErrorClassification verifies that permanent rejections are distinguished from transient ones.
func TestErrorClassification(t *testing.T) {
	t.Parallel()
	require.NoError(t, testbed.UseTestCredentials())
	errorBody := func(kind, message string) string {
		return `{"__type":"com.amazon.coral.service#` + kind + `","message":"` + message + `"}`
	}
	storetest.Refused(t, func(t *testing.T, endpoint string) dcs.Store {
		t.Helper()
		s, err := dynamodb.Open(t.Context(), dynamodb.Config{Table: "pghad", Key: "k", Endpoint: endpoint})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		return s
	}, func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".GetItem") {
			return false
		}
		_, _ = io.WriteString(w, "{}")
		return true
	}, map[string]storetest.Refusal{
		"expired credentials": storetest.Refuse(http.StatusBadRequest, errorBody("ExpiredTokenException", "The security token included in the request is expired"), dcs.ErrDenied, "ExpiredTokenException: The security token"),
		"permission denied":   storetest.Refuse(http.StatusBadRequest, errorBody("AccessDeniedException", "User: arn:aws:iam::1:user/a is not authorized"), dcs.ErrDenied, "AccessDeniedException: User: arn:aws:iam::1:user/a"),
		"quota exceeded":      storetest.Refuse(http.StatusBadRequest, errorBody("ProvisionedThroughputExceededException", "Rate of requests exceeds the allowed throughput."), dcs.ErrUnavailable, "ProvisionedThroughputExceededException: Rate"),
		"throttled":           storetest.Refuse(http.StatusBadRequest, errorBody("ThrottlingException", "Rate exceeded"), dcs.ErrUnavailable, "ThrottlingException: Rate exceeded"),
		"wrong key schema": storetest.Refuse(
			http.StatusBadRequest, errorBody("ValidationException", "The provided key element does not match the schema"), dcs.ErrDenied,
			"ValidationException: The provided key element does not match the schema",
		),
	})
}

package s3_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/s3"
	"github.com/pghad/pghad/internal/object"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/storetest"
	"github.com/pghad/pghad/internal/test/testbed"
)

func open(t *testing.T, endpoint, bucket string) *s3.Store {
	t.Helper()
	require.NoError(t, testbed.UseTestCredentials())
	s, err := s3.Open(t.Context(), s3.Config{Bucket: bucket, Key: "service/orders", Endpoint: endpoint})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func TestConformance(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	server := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreS3})
	checked := make(chan error)
	for range 3 { // simulate nodes that start concurrently
		s := open(t, server.Endpoints[0], "pghad")
		go func() {
			err := s.Check(t.Context())
			for errors.Is(err, dcs.ErrAmbiguous) || errors.Is(err, dcs.ErrUnavailable) { // MinIO may drop connections right after it starts
				err = s.Check(t.Context())
			}
			checked <- err
		}()
	}
	for range 3 {
		require.NoError(t, <-checked)
	}
	storetest.Run(t, server)
}

// TestCheckDetectsUnconditionalWrites verifies that Check detects a store that accepts every write.
func TestCheckDetectsUnconditionalWrites(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("ETag", `"1"`) }))
	defer server.Close()
	require.ErrorIs(t, open(t, server.URL, "pghad").Check(t.Context()), object.ErrUnconditional)
}

// TestCheckWithRejectedRequests verifies that a store that rejects requests is not reported as
// ignoring conditions.
func TestCheckWithRejectedRequests(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer server.Close()
	err := open(t, server.URL, "pghad").Check(t.Context())
	require.ErrorIs(t, err, dcs.ErrDenied)
	require.NotErrorIs(t, err, object.ErrUnconditional)
}

// TestErrorClassification verifies that permanent rejections are distinguished from transient ones.
func TestErrorClassification(t *testing.T) {
	t.Parallel()
	errorBody := func(code, message string) string {
		return `<?xml version="1.0" encoding="UTF-8"?>` + "\n<Error><Code>" + code + "</Code><Message>" + message + "</Message><RequestId>1</RequestId></Error>"
	}
	storetest.Refused(t, func(t *testing.T, endpoint string) dcs.Store { t.Helper(); return open(t, endpoint, "pghad") },
		func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodGet {
				return false
			}
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, errorBody("NoSuchKey", "The specified key does not exist."))
			return true
		}, map[string]storetest.Refusal{
			"expired credentials": storetest.Refuse(http.StatusBadRequest, errorBody("ExpiredToken", "The provided token has expired."), dcs.ErrDenied, "ExpiredToken: The provided token has expired."),
			"permission denied":   storetest.Refuse(http.StatusForbidden, errorBody("AccessDenied", "Access Denied"), dcs.ErrDenied, "AccessDenied: Access Denied"),
			"throttled":           storetest.Refuse(http.StatusServiceUnavailable, errorBody("SlowDown", "Please reduce your request rate."), dcs.ErrAmbiguous, "SlowDown: Please reduce your request rate."),
			"quota exceeded":      storetest.Refuse(http.StatusBadRequest, errorBody("XMinioAdminBucketQuotaExceeded", "Bucket quota exceeded"), dcs.ErrDenied, "XMinioAdminBucketQuotaExceeded: Bucket quota exceeded"),
			"slow request":        storetest.Refuse(http.StatusBadRequest, errorBody("RequestTimeout", "Your socket connection was idle."), dcs.ErrAmbiguous, "RequestTimeout: Your socket"),
			"no bucket":           storetest.Refuse(http.StatusNotFound, errorBody("NoSuchBucket", "The specified bucket does not exist"), dcs.ErrDenied, "NoSuchBucket: The specified bucket does not exist"),
			"wrong region":        storetest.Refuse(http.StatusMovedPermanently, errorBody("PermanentRedirect", "Use the specified endpoint."), dcs.ErrDenied, "PermanentRedirect: Use the specified endpoint."),
		})
}

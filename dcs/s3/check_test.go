package s3_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/s3"
	"github.com/pghad/pghad/internal/object"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// bucket is a fake S3 server with one bucket.
type bucket struct {
	nonAtomic  func() bool // if it returns true, a write is applied some time after its condition is checked
	throttles  bool        // accept only one write per second
	versioning string

	mu      sync.Mutex
	objects map[string][]byte
	etags   map[string]string
	writes  int
	last    time.Time
}

func (b *bucket) start(t *testing.T) string {
	t.Helper()
	b.objects, b.etags = map[string][]byte{}, map[string]string{}
	server := httptest.NewServer(b)
	t.Cleanup(server.Close)
	return server.URL
}

func (b *bucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	b.mu.Lock()
	defer b.mu.Unlock()
	path := r.URL.Path
	switch {
	case r.URL.Query().Has("versioning"):
		_, _ = fmt.Fprintf(w, "<VersioningConfiguration>%s</VersioningConfiguration>", b.versioning)
	case r.Method == http.MethodGet && b.etags[path] == "":
		http.Error(w, "<Error><Code>NoSuchKey</Code></Error>", http.StatusNotFound)
	case r.Method == http.MethodGet:
		w.Header().Set("ETag", b.etags[path])
		_, _ = w.Write(b.objects[path])
	case r.Method == http.MethodDelete:
		delete(b.etags, path)
	case b.throttles && time.Since(b.last) < time.Second:
		w.WriteHeader(http.StatusTooManyRequests)
	case r.Header.Get("If-Match") != "" && r.Header.Get("If-Match") != b.etags[path], r.Header.Get("If-None-Match") != "" && b.etags[path] != "":
		w.WriteHeader(http.StatusPreconditionFailed)
	default:
		if b.nonAtomic != nil && b.nonAtomic() {
			b.mu.Unlock()
			time.Sleep(20 * time.Millisecond)
			b.mu.Lock()
		}
		b.writes++
		b.last = time.Now()
		b.objects[path], b.etags[path] = body, fmt.Sprintf("%q", fmt.Sprint(b.writes))
		w.Header().Set("ETag", b.etags[path])
	}
}

// TestCheck verifies that Check detects stores that could cause two leaders or stop accepting
// writes after a few hours.
func TestCheck(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		bucket *bucket
		want   error
	}{
		"good":                  {&bucket{}, nil},
		"versioning suspended":  {&bucket{versioning: "<Status>Suspended</Status>"}, nil},
		"versions":              {&bucket{versioning: "<Status>Enabled</Status>"}, object.ErrVersions},
		"conditions not atomic": {&bucket{nonAtomic: func() bool { return true }}, object.ErrNotAtomic},
		"one write per second":  {&bucket{throttles: true}, object.ErrTooFew},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := open(t, tt.bucket.start(t), "pghad").Check(t.Context())
			if tt.want == nil {
				require.NoError(t, err)
				return
			}
			require.ErrorIs(t, err, tt.want)
		})
	}
}

// TestNonAtomicWriteIsDetected verifies that if a store applies two writes with the same condition,
// the two holders get different tokens and one of them loses its lease at the next renewal.
func TestNonAtomicWriteIsDetected(t *testing.T) {
	t.Parallel()
	var nonAtomic sync.Map
	b := &bucket{nonAtomic: func() bool { _, slip := nonAtomic.Load("now"); return slip }}
	endpoint := b.start(t)
	var holders [2]*lock.Locker
	for i := range holders {
		l, err := lock.NewLocker(lock.LockerConfig{Store: open(t, endpoint, "pghad"), TTL: 30 * time.Second, RenewEvery: 2 * time.Second, Margin: time.Second})
		require.NoError(t, err)
		t.Cleanup(func() { _ = l.Close(t.Context()) })
		_, err = l.Session(t.Context())
		require.NoError(t, err)
		holders[i] = l
	}
	for range 50 {
		nonAtomic.Store("now", true)
		var leases [2]*lock.Lease
		var wait sync.WaitGroup
		for i, l := range holders {
			wait.Go(func() { leases[i], _ = l.TryAcquire(t.Context(), "/x/leader", []byte{byte('a' + i)}) })
		}
		wait.Wait()
		nonAtomic.Delete("now")
		if leases[0] != nil && leases[1] != nil {
			require.NotEqual(t, leases[0].Token(), leases[1].Token())
			select {
			case <-leases[0].Context().Done():
				require.NoError(t, leases[1].Check())
			case <-leases[1].Context().Done():
				require.NoError(t, leases[0].Check())
			}
			return
		}
		for _, lease := range leases {
			if lease != nil {
				require.NoError(t, lease.Release(t.Context()))
			}
		}
	}
	t.Fatal("the race never occurred")
}

// TestKeyEscaping uses a key with characters that are escaped differently in signatures and URLs.
func TestKeyEscaping(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	server := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreS3})
	s, err := s3.Open(t.Context(), s3.Config{Bucket: "pghad", Key: "service/a+b=c@d:e&f$g h,i;j!k'l(m)ü", Endpoint: server.Endpoints[0]})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	_, err = dcs.Put(t.Context(), s, "/k", []byte("v"))
	require.NoError(t, err)
	kv, err := s.Get(t.Context(), "/k")
	require.NoError(t, err)
	require.Equal(t, "v", string(kv.Value))
}

// TestRenewedCredentials verifies that changes to the shared credentials file take effect without a
// restart.
func TestRenewedCredentials(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	write := func(key string) {
		t.Helper()
		require.NoError(t, os.WriteFile(file, []byte("[default]\naws_access_key_id = "+key+"\naws_secret_access_key = secret\n"), 0o600))
	}
	write("OLD")
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": "", "AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_SHARED_CREDENTIALS_FILE": file, "AWS_CONFIG_FILE": os.DevNull,
	} {
		t.Setenv(name, value)
	}
	valid := "OLD"
	var mu sync.Mutex
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if !strings.Contains(r.Header.Get("Authorization"), "Credential="+valid+"/") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		http.Error(w, "<Error><Code>NoSuchKey</Code></Error>", http.StatusNotFound)
	}))
	defer server.Close()
	s, err := s3.Open(t.Context(), s3.Config{Bucket: "pghad", Key: "k", Endpoint: server.URL})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	_, err = s.Get(t.Context(), "/k")
	require.ErrorIs(t, err, dcs.ErrNotFound)
	mu.Lock()
	valid = "RENEWED"
	mu.Unlock()
	_, err = s.Get(t.Context(), "/k")
	require.ErrorIs(t, err, dcs.ErrDenied)
	write("RENEWED")
	_, err = s.Get(t.Context(), "/k")
	require.ErrorIs(t, err, dcs.ErrNotFound)
}

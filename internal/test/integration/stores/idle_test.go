package stores_test

import (
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// requests counts the requests that a store receives.
type requests struct {
	mu                    sync.Mutex
	reads, writes, others int
	watches               int // watches opened
	conflicts             int // writes that the store rejected
	largest               int64
}

// statusWriter records the status of a response.
type statusWriter struct {
	http.ResponseWriter

	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// countConflict counts a finished write if its condition failed. DynamoDB reports that with 400.
func (r *requests) countConflict(response *statusWriter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch response.status {
	case http.StatusConflict, http.StatusPreconditionFailed, http.StatusBadRequest:
		r.conflicts++
	}
}

func (r *requests) count(server http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		r.mu.Lock()
		target := request.Header.Get("X-Amz-Target")
		switch {
		case request.URL.Query().Has("watch"):
			r.watches++
		case request.Method == http.MethodGet, strings.HasSuffix(target, ".GetItem"):
			r.reads++
		case request.Method == http.MethodPut, request.Method == http.MethodPatch, strings.HasSuffix(target, ".PutItem"):
			r.writes++
			r.largest = max(r.largest, request.ContentLength)
			response := &statusWriter{ResponseWriter: w}
			defer r.countConflict(response)
			w = response
		default:
			r.others++
		}
		r.mu.Unlock()
		server.ServeHTTP(w, request)
	})
}

func (r *requests) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reads, r.writes, r.others, r.watches, r.conflicts, r.largest = 0, 0, 0, 0, 0, 0
}

// idleTiming is three times the default timing, so that a busy host does not disturb the cluster.
// The number of requests per renewal is the same.
var idleTiming = ha.Timing{
	TTL: 30 * time.Second, RenewEvery: 9 * time.Second, Margin: 6 * time.Second, Observe: 3 * time.Second, Request: 6 * time.Second,
	ElectionTimeout: 30 * time.Second,
}

// received matches the etcd metric that counts received messages per gRPC method.
var received = regexp.MustCompile(`(?m)^grpc_server_msg_received_total\{.*grpc_method="(\w+)".*\} (\S+)$`)

// receivedBy returns the number of messages that etcd has received, by gRPC method.
func receivedBy(t *testing.T, endpoint string) map[string]int {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, endpoint+"/metrics", http.NoBody)
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer func() { _ = response.Body.Close() }() // read-only
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	sum := map[string]int{}
	for _, line := range received.FindAllStringSubmatch(string(text), -1) {
		n, err := strconv.ParseFloat(line[2], 64)
		require.NoError(t, err)
		sum[line[1]] += int(n)
	}
	return sum
}

// TestIdleRequestsToEtcd verifies that idle nodes only renew their sessions and verify their locks,
// and do not poll the records.
func TestIdleRequestsToEtcd(t *testing.T) {
	t.Parallel()
	prove.Only(t, "ensembles")
	const renewals = 10 // per node
	store := testbed.StartStore(t, testbed.StoreConfig{})
	c, _ := start(t, store, testbed.ClusterConfig{Timing: idleTiming})
	require.NoError(t, c.CloseClient())
	<-time.After(time.Minute)
	before := receivedBy(t, store.Endpoints[0])
	<-time.After(renewals * idleTiming.RenewEvery)
	after := receivedBy(t, store.Endpoints[0])
	sent := func(kind string) int { return after[kind] - before[kind] }
	all := renewals * len(c.Names())
	t.Logf("%d renewals: %d keepalives, %d transactions, %d reads", all, sent("LeaseKeepAlive"), sent("Txn"), sent("Range"))
	require.LessOrEqual(t, sent("LeaseKeepAlive"), all*5/4)
	require.LessOrEqual(t, sent("Txn"), all*3/2, "small changes of WAL positions are written too")
	require.LessOrEqual(t, sent("Range"), all/2, "each node checks etcd's health once a minute")
}

// TestIdleRequests verifies the request rates that docs/store.md gives for an idle cluster.
func TestIdleRequests(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	const (
		settle   = 2 * time.Minute // time to become idle; small position changes are written every ten renewals
		renewals = 10              // per node
	)
	// The values are reads per write. On Consul, each change completes every node's blocking query,
	// which the node then repeats.
	for kind, reads := range map[string]int{testbed.StoreKubernetes: 0, testbed.StoreConsul: 3, testbed.StoreS3: 1, testbed.StoreDynamoDB: 1} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			store := testbed.StartStore(t, testbed.StoreConfig{Kind: kind})
			var sent requests
			store.Front(t, sent.count)
			c, _ := start(t, store, testbed.ClusterConfig{Timing: idleTiming})
			require.NoError(t, c.CloseClient())
			<-time.After(settle)
			sent.begin()
			<-time.After(renewals * idleTiming.RenewEvery)
			sent.mu.Lock()
			defer sent.mu.Unlock()
			all := renewals * len(c.Names())
			t.Logf("%s: %d renewals, %d writes of up to %d bytes, %d conflicts, %d reads, %d watches, %d others",
				kind, all, sent.writes, sent.largest, sent.conflicts, sent.reads, sent.watches, sent.others)
			stored := sent.writes - sent.conflicts
			require.LessOrEqual(t, stored, all*5/4)
			// The number of conflicts depends on the host's load. If all three nodes write at once,
			// one retries once and another twice.
			require.LessOrEqual(t, sent.conflicts, stored)
			// Each node also queries the object size once a minute.
			require.LessOrEqual(t, sent.reads+sent.watches, reads*sent.writes+all/2)
		})
	}
}

package kubernetes_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/kubernetes"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/storetest"
	"github.com/pghad/pghad/internal/test/testbed"
)

// start starts an API server whose clients have the permissions in examples/kubernetes/rbac.yaml,
// with the given names of ConfigMaps. Without names, they may use every ConfigMap.
func start(t *testing.T, names string) *testbed.Store {
	t.Helper()
	server := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreKubernetes})
	manifest, err := os.ReadFile("../../examples/kubernetes/rbac.yaml")
	require.NoError(t, err)
	require.NoError(t, server.Apply(t.Context(), strings.Replace(string(manifest), "service.orders", names, 1)))
	require.NoError(t, server.KubernetesUser(testbed.KubernetesAccount))
	return server
}

func TestConformance(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	storetest.Run(t, start(t, ""))
}

// TestExampleRoleIsNarrow verifies that the example's pods can change only their own objects.
func TestExampleRoleIsNarrow(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	server := start(t, "service.orders")
	for _, c := range []struct {
		verb, resource, name string
		allowed              bool
	}{
		{"patch", "configmaps", "service.orders", true},
		{"patch", "pods", "orders-2", true},
		{"get", "configmaps", "other", false},
		{"watch", "configmaps", "", false},
		{"patch", "configmaps", "other", false},
		{"patch", "pods", "other", false},
	} {
		review := fmt.Appendf(nil, `{"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": {"user": "system:serviceaccount:default:pghad",
			"resourceAttributes": {"namespace": "default", "verb": %q, "resource": %q, "name": %q}}}`, c.verb, c.resource, c.name)
		require.Eventually(t, func() bool { // The authorizer learns of the role asynchronously.
			answer, err := server.KubernetesRequest(t.Context(), http.MethodPost, "/apis/authorization.k8s.io/v1/subjectaccessreviews", review)
			return err == nil && strings.Contains(string(answer), fmt.Sprintf(`"allowed":%t`, c.allowed))
		}, time.Minute, 100*time.Millisecond, "%v", c)
	}
}

// TestExternalInterference verifies that throttling, quotas, manual edits and missing permissions
// produce clear errors and lose no data.
func TestExternalInterference(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	server := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreKubernetes})
	throttled := make(chan struct{}, 1)
	server.Front(t, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			select {
			case <-throttled:
				w.WriteHeader(http.StatusTooManyRequests)
				_, _ = io.WriteString(w, `{"kind":"Status","message":"too many requests, please try again later","reason":"TooManyRequests"}`)
			default:
				next.ServeHTTP(w, r)
			}
		})
	})
	open := func(object string) dcs.Store {
		s, err := server.OpenObject(server.Endpoints[0], object)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		return s
	}
	holds := func(s dcs.Store, want string) {
		t.Helper()
		kv, err := s.Get(t.Context(), "/k")
		require.NoError(t, err)
		require.Equal(t, want, string(kv.Value))
	}
	orders, bills := open("service/orders"), open("service/bills")
	for s, value := range map[dcs.Store]string{orders: "of orders", bills: "of bills"} {
		_, err := dcs.Put(t.Context(), s, "/k", []byte(value))
		require.NoError(t, err)
	}
	holds(orders, "of orders")
	holds(bills, "of bills")

	throttled <- struct{}{}
	_, err := dcs.Put(t.Context(), orders, "/k", []byte("never"))
	require.ErrorIs(t, err, dcs.ErrUnavailable)
	require.ErrorContains(t, err, "too many requests")
	holds(orders, "of orders")

	// The server enforces the quota based on a status that a controller normally maintains, so set
	// it here.
	const quotas = "/api/v1/namespaces/default/resourcequotas"
	quota := `{"apiVersion":"v1","kind":"ResourceQuota","metadata":{"name":"few"},"spec":{"hard":{"count/configmaps":"2"}},"status":{"hard":{"count/configmaps":"2"},"used":{"count/configmaps":"2"}}}`
	_, err = server.KubernetesRequest(t.Context(), http.MethodPost, quotas, []byte(quota))
	require.NoError(t, err)
	_, err = server.KubernetesRequest(t.Context(), http.MethodPut, quotas+"/few/status", []byte(quota))
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		_, err = dcs.Put(t.Context(), open("service/third"), "/k", nil)
		return err != nil // the server learns of the quota asynchronously
	}, time.Minute, 100*time.Millisecond)
	require.ErrorContains(t, err, "exceeded quota: few")
	holds(orders, "of orders")

	const path = "/api/v1/namespaces/default/configmaps/service.orders"
	before, err := server.KubernetesRequest(t.Context(), http.MethodGet, path, nil)
	require.NoError(t, err)
	var object struct {
		Data map[string]string `json:"data"`
	}
	require.NoError(t, json.Unmarshal(before, &object))
	replace := func(state string) {
		body, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "ConfigMap", "metadata": map[string]any{"name": "service.orders"}, "data": map[string]string{"state": state}})
		require.NoError(t, err)
		_, err = server.KubernetesRequest(t.Context(), http.MethodPut, path, body)
		require.NoError(t, err)
	}
	replace("edited by hand")
	_, err = orders.Get(t.Context(), "/k")
	require.ErrorIs(t, err, dcs.ErrUnavailable)
	require.ErrorContains(t, err, "could not decode ConfigMap default/service.orders: ")
	// The write conflicts with the edit. Its outcome is unknown to the store, which would have to
	// decode the object to rule out that a proxy sent the write twice.
	_, err = dcs.Put(t.Context(), orders, "/k", []byte("never"))
	require.ErrorContains(t, err, "could not decode ConfigMap default/service.orders: ")
	after, err := server.KubernetesRequest(t.Context(), http.MethodGet, path, nil)
	require.NoError(t, err)
	require.Contains(t, string(after), "edited by hand")
	replace(object.Data["state"])
	holds(orders, "of orders")

	require.NoError(t, server.KubernetesUser(testbed.KubernetesStranger))
	_, err = open("service/orders").Get(t.Context(), "/k")
	require.ErrorIs(t, err, dcs.ErrDenied)
	require.ErrorContains(t, err, `configmaps "service.orders" is forbidden: User "stranger" cannot get resource`)
}

// TestErrorClassification verifies that permanent rejections are distinguished from transient ones.
func TestErrorClassification(t *testing.T) {
	t.Parallel()
	errorBody := func(message, reason string) string {
		return `{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"` + message + `","reason":"` + reason + `"}`
	}
	storetest.Refused(t, func(t *testing.T, endpoint string) dcs.Store {
		t.Helper()
		s, err := kubernetes.Open(kubernetes.Config{Access: kubernetes.Access{Server: endpoint}, Name: "orders"})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		return s
	}, func(w http.ResponseWriter, r *http.Request) bool {
		assert.Contains(t, r.URL.Path, "/namespaces/default/")
		if r.Method != http.MethodGet {
			return false
		}
		w.WriteHeader(http.StatusNotFound)
		_, _ = io.WriteString(w, `{"kind":"Status","reason":"NotFound","details":{"name":"orders","kind":"configmaps"}}`)
		return true
	}, map[string]storetest.Refusal{
		"expired token": storetest.Refuse(http.StatusUnauthorized, errorBody("Unauthorized", "Unauthorized"), dcs.ErrDenied, "Unauthorized"),
		"permission denied": storetest.Refuse(
			http.StatusForbidden, errorBody(`configmaps is forbidden: User \"a\" cannot create resource \"configmaps\"`, "Forbidden"), dcs.ErrDenied,
			`User "a" cannot create resource "configmaps"`,
		),
		"quota exceeded": storetest.Refuse(
			http.StatusForbidden, errorBody(`configmaps \"orders\" is forbidden: exceeded quota: few, requested: count/configmaps=1, used: count/configmaps=2, limited: count/configmaps=2`, "Forbidden"),
			dcs.ErrDenied, "exceeded quota: few",
		),
		"throttled": storetest.Refuse(http.StatusTooManyRequests, errorBody("Too many requests, please try again later.", "TooManyRequests"), dcs.ErrUnavailable, "Too many requests"),
	})
}

package stores_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestPodsFollowTheCluster verifies that nodes work with only the permissions granted in
// examples/kubernetes, and that the example's Services select the primary and replica pods.
func TestPodsFollowTheCluster(t *testing.T) {
	t.Parallel()
	prove.Only(t, "object-stores")
	store := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreKubernetes})
	for _, name := range []string{"rbac.yaml", "cluster.yaml"} {
		manifest, err := os.ReadFile("../../../../examples/kubernetes/" + name)
		require.NoError(t, err)
		ownNames := strings.NewReplacer("[service.orders]", "[service.demo]", "[orders-0, orders-1, orders-2]", "[a, b, c]")
		require.NoError(t, store.Apply(t.Context(), ownNames.Replace(string(manifest))))
	}
	require.NoError(t, store.KubernetesUser(testbed.KubernetesAccount))
	for _, name := range []string{"a", "b", "c"} {
		makePod(t, store, name)
	}
	c, leader := start(t, store, testbed.ClusterConfig{EnvOf: func(node string) []string { return []string{"POD_NAME=" + node} }})
	leadTo := func(writes string, reads ...string) func(context.Context) error {
		return func(ctx context.Context) error {
			for service, want := range map[string][]string{"orders": {writes}, "orders-replicas": reads} {
				pods, err := podsOf(ctx, store, service)
				if err != nil {
					return err
				}
				if !slices.Equal(pods, want) {
					return fmt.Errorf("service %s selects %v, want %v", service, pods, want)
				}
			}
			return nil
		}
	}
	without := func(nodes ...string) []string {
		return slices.DeleteFunc([]string{"a", "b", "c"}, func(node string) bool { return slices.Contains(nodes, node) })
	}
	await(t, "the services", leadTo(leader, without(leader)...))

	_, err := c.Command(t.Context(), "switchover", "--yes")
	require.NoError(t, err)
	next, err := c.AwaitLeader(t.Context(), leader)
	require.NoError(t, err)
	await(t, "the services after a switchover", leadTo(next, without(next)...))

	require.NoError(t, c.KillNode(next))
	last, err := c.AwaitLeader(t.Context(), next)
	require.NoError(t, err)
	await(t, "the services after a node failure", leadTo(last, without(next, last)...))
}

// makePod creates a pod from the StatefulSet's template, because no StatefulSet controller runs in
// this test.
func makePod(t *testing.T, store *testbed.Store, name string) {
	t.Helper()
	answer, err := store.KubernetesRequest(t.Context(), http.MethodGet, "/apis/apps/v1/namespaces/default/statefulsets/orders", nil)
	require.NoError(t, err)
	var set struct {
		Spec struct {
			Template struct {
				Metadata map[string]any `json:"metadata"`
				Spec     map[string]any `json:"spec"`
			} `json:"template"`
		} `json:"spec"`
	}
	require.NoError(t, json.Unmarshal(answer, &set))
	pod := set.Spec.Template
	pod.Metadata["name"] = name
	volumes, _ := pod.Spec["volumes"].([]any)
	pod.Spec["volumes"] = append(volumes, map[string]any{"name": "data", "emptyDir": map[string]any{}}) // replaces the volume claim
	manifest, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "Pod", "metadata": pod.Metadata, "spec": pod.Spec})
	require.NoError(t, err)
	require.NoError(t, store.Apply(t.Context(), string(manifest)))
}

// podsOf returns the sorted names of the pods that a Service selects.
func podsOf(ctx context.Context, store *testbed.Store, service string) ([]string, error) {
	answer, err := store.KubernetesRequest(ctx, http.MethodGet, "/api/v1/namespaces/default/services/"+service, nil)
	if err != nil {
		return nil, err
	}
	var found struct {
		Spec struct {
			Selector map[string]string `json:"selector"`
		} `json:"spec"`
	}
	if err := json.Unmarshal(answer, &found); err != nil {
		return nil, err
	}
	var selector []string
	for label, value := range found.Spec.Selector {
		selector = append(selector, label+"="+value)
	}
	answer, err = store.KubernetesRequest(ctx, http.MethodGet, "/api/v1/namespaces/default/pods?labelSelector="+url.QueryEscape(strings.Join(selector, ",")), nil)
	if err != nil {
		return nil, err
	}
	var pods struct {
		Items []struct {
			Metadata struct {
				Name string `json:"name"`
			} `json:"metadata"`
		} `json:"items"`
	}
	err = json.Unmarshal(answer, &pods)
	names := make([]string, 0, len(pods.Items))
	for _, pod := range pods.Items {
		names = append(names, pod.Metadata.Name)
	}
	slices.Sort(names)
	return names, err
}

package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/web"
)

// LabelPod sets labels on a pod, such as role=primary, so that a Service can select it.
func LabelPod(ctx context.Context, access Access, pod string, labels map[string]string) error {
	client, err := access.client()
	if err != nil {
		return err
	}
	defer client.Close()
	return access.label(ctx, client, metadata{Name: pod, Labels: labels})
}

// LabelOtherPods sets labels on all pods that match selector, except the named one. A new primary
// uses it to remove the role from the former primary's pod, because Kubernetes takes 40 s or more
// to notice that a host is dead. A pod that was modified after it was listed is left unchanged. The
// caller needs permission to list pods.
func LabelOtherPods(ctx context.Context, access Access, pod string, selector, labels map[string]string) error {
	client, err := access.client()
	if err != nil {
		return err
	}
	defer client.Close()
	var terms []string
	for _, name := range slices.Sorted(maps.Keys(selector)) {
		terms = append(terms, name+"="+selector[name])
	}
	path := access.pods("") + "?labelSelector=" + url.QueryEscape(strings.Join(terms, ","))
	answer, err := client.Do(ctx, access.request(http.MethodGet, path, "", nil))
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}
	if answer.Status != http.StatusOK {
		return fmt.Errorf("list pods: %w", refusal(answer))
	}
	var found struct {
		Items []struct {
			Metadata metadata `json:"metadata"`
		} `json:"items"`
	}
	if err := json.Unmarshal(answer.Body, &found); err != nil {
		return fmt.Errorf("%w: decode pod list: %w", dcs.ErrUnavailable, err)
	}
	var failed error
	for _, other := range found.Items {
		if other.Metadata.Name == pod {
			continue
		}
		other.Metadata.Labels = labels
		if err := access.label(ctx, client, other.Metadata); !errors.Is(err, dcs.ErrConflict) {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

// label sets labels on a pod. If the pod's metadata includes a resource version, the update
// succeeds only if the pod is unchanged since that version.
func (a Access) label(ctx context.Context, client *web.Client, pod metadata) error {
	path := a.pods(pod.Name)
	body, err := json.Marshal(resource{Metadata: metadata{ResourceVersion: pod.ResourceVersion, Labels: pod.Labels}})
	if err != nil {
		return fmt.Errorf("%w: %w", dcs.ErrInvalid, err)
	}
	answer, err := client.Do(ctx, a.request(http.MethodPatch, path, "application/merge-patch+json", body))
	switch {
	case err != nil:
		return fmt.Errorf("label pod %s: %w", pod.Name, err)
	case answer.Status == http.StatusConflict, answer.Status == http.StatusNotFound && pod.ResourceVersion != "":
		return fmt.Errorf("label pod %s: the pod was modified concurrently: %w", pod.Name, dcs.ErrConflict)
	case answer.Status != http.StatusOK:
		return fmt.Errorf("label pod %s: %w", pod.Name, refusal(answer))
	}
	return nil
}

// pods returns the API path of a pod, or of all pods if the name is empty.
func (a Access) pods(pod string) string {
	path := "/api/v1/namespaces/" + url.PathEscape(a.namespace()) + "/pods"
	if pod != "" {
		path += "/" + url.PathEscape(pod)
	}
	return path
}

// Package kubernetes implements dcs.Store on a ConfigMap, so that a cluster running in Kubernetes
// can use the API server as its store.
//
//	access, err := kubernetes.InCluster()
//	store, err := kubernetes.Open(kubernetes.Config{Access: access, Name: "orders"})
//
// The service account needs the verbs get, watch, create and patch on configmaps, and patch on pods
// for LabelPod. Its token is reread for each request, because Kubernetes rotates it. The
// ConfigMap's labels and annotations are preserved.
package kubernetes

package stores

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/consul"
	"github.com/pghad/pghad/dcs/kubernetes"
	"github.com/pghad/pghad/internal/app/callbacks"
	"github.com/pghad/pghad/internal/app/config"
)

// clusterLabel is the label that identifies the pods of a cluster. Its value is a hash of the store
// namespace and the cluster name, because label values are more restricted than names.
const clusterLabel = "pghad-cluster"

func clusterLabelOf(cfg *config.Config) string {
	sum := sha256.Sum256([]byte(cfg.Namespace + "/" + cfg.Cluster))
	return hex.EncodeToString(sum[:8])
}

// Announcer returns a function that publishes the node's role for service discovery, as a pod label
// or as a Consul service. It returns nil if neither applies.
func Announcer(cfg *config.Config, host string, port int, api string, logger *slog.Logger) func(context.Context, callbacks.State) error {
	roles := map[callbacks.State]string{callbacks.Primary: "primary", callbacks.Replica: "replica", callbacks.Stopped: "none"}
	switch {
	case cfg.DCS.Type == config.StoreKubernetes && (cfg.DCS.Kubeconfig == "" || os.Getenv("POD_NAME") != ""):
		machine, _ := os.Hostname()
		pod := cmp.Or(os.Getenv("POD_NAME"), machine, "unknown")
		var denied sync.Once
		return func(ctx context.Context, state callbacks.State) error {
			access, err := kubernetesAccess(cfg)
			if err != nil {
				return err
			}
			own := map[string]string{clusterLabel: clusterLabelOf(cfg), "role": roles[state]}
			if err := kubernetes.LabelPod(ctx, access, pod, own); err != nil || state != callbacks.Primary {
				return err
			}
			err = kubernetes.LabelOtherPods(ctx, access, pod, own, map[string]string{"role": roles[callbacks.Stopped]})
			if errors.Is(err, dcs.ErrDenied) { // Earlier versions did not need this permission.
				denied.Do(func() {
					logger.WarnContext(ctx, "could not relabel the pod of a former primary, which may receive connections for a while; grant the pods permission to list pods", "error", err)
				})
				return nil
			}
			if err != nil {
				return fmt.Errorf("could not relabel the pod of a former primary, which may still receive connections: %w", err)
			}
			return nil
		}
	case cfg.DCS.Type == config.StoreConsul && cfg.DCS.RegisterService:
		return func(ctx context.Context, state callbacks.State) error {
			credentials, err := credentialsOf(cfg)
			if err != nil {
				return err
			}
			service := consul.Service{Name: cfg.Cluster, ID: cfg.Cluster + "/" + cfg.Node, Address: host, Port: port}
			if state != callbacks.Stopped {
				service.Tags = []string{roles[state]}
				if api != "" {
					service.Check = api + "/" + roles[state] // The check fails if the tag is stale.
				}
			}
			return consul.Register(ctx, consulConfig(cfg, credentials, cfg.Cluster), service)
		}
	}
	return nil
}

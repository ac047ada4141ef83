package daemon

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/consul"
	"github.com/pghad/pghad/dcs/dynamodb"
	"github.com/pghad/pghad/dcs/kubernetes"
	"github.com/pghad/pghad/dcs/s3"
	"github.com/pghad/pghad/internal/app/callbacks"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/member"
)

// openObject opens a store that keeps all of a cluster's records in a single object, which is named
// after the cluster.
func openObject(ctx context.Context, cfg *config.Config, credentials storeCredentials) (dcs.Store, error) {
	c, name := cfg.DCS, cfg.Namespace+"/"+cfg.Cluster
	calm := cfg.Timing.Renew * 3 / 2 // A renewal also reads the object, so an idle node needs no extra reads.
	endpoint := ""
	if len(c.Endpoints) > 0 {
		endpoint = c.Endpoints[0]
	}
	switch c.Type {
	case config.StoreKubernetes:
		access, err := kubernetesAccess(cfg)
		if err != nil {
			return nil, err
		}
		return kubernetes.Open(kubernetes.Config{
			Access: access, Name: strings.ReplaceAll(cfg.Namespace+"."+cfg.Cluster, "_", "."), Labels: map[string]string{"app.kubernetes.io/managed-by": "pghad"},
		})
	case config.StoreConsul:
		return consul.Open(consulConfig(cfg, credentials, name))
	case config.StoreS3:
		return s3.Open(ctx, s3.Config{
			Bucket: c.Bucket, Key: name, Region: c.Region, Endpoint: endpoint, TLS: credentials.tls, CurrentRoots: credentials.roots, Calm: calm,
		})
	default:
		return dynamodb.Open(ctx, dynamodb.Config{
			Table: c.Table, Key: name, Region: c.Region, Endpoint: endpoint, TLS: credentials.tls, CurrentRoots: credentials.roots, Calm: calm,
		})
	}
}

func kubernetesAccess(cfg *config.Config) (kubernetes.Access, error) {
	if path := cfg.DCS.Kubeconfig; path != "" {
		access, err := kubernetes.FromKubeconfig(path, "")
		if err != nil {
			return access, cfg.Problem("dcs.kubeconfig", err.Error())
		}
		return access, nil
	}
	return kubernetes.InCluster()
}

func consulConfig(cfg *config.Config, credentials storeCredentials, key string) consul.Config {
	found := consul.Config{Endpoints: cfg.DCS.Endpoints, Key: key, Token: credentials.password, TLS: credentials.tls, CurrentRoots: credentials.roots}
	if token := cfg.DCS.Password; found.Token == nil && !token.IsZero() {
		found.Token = func() (string, error) { return token.Reveal(), nil }
	}
	return found
}

// storeAddresses returns the host:port addresses of the store's servers.
func storeAddresses(cfg *config.Config) []string {
	endpoints := member.Current(cfg).DCS.Endpoints
	if len(endpoints) == 0 {
		switch cfg.DCS.Type {
		case config.StoreKubernetes:
			if access, err := kubernetesAccess(cfg); err == nil {
				endpoints = []string{access.Server}
			}
		case config.StoreConsul:
			endpoints = []string{"http://127.0.0.1:8500"}
		case config.StoreS3, config.StoreDynamoDB:
			region, domain := cmp.Or(cfg.DCS.Region, os.Getenv("AWS_REGION"), "us-east-1"), ".amazonaws.com"
			if strings.HasPrefix(region, "cn-") {
				domain += ".cn"
			}
			endpoints = []string{"https://" + cfg.DCS.Type + "." + region + domain}
		}
	}
	if !slices.Contains([]string{config.StoreKubernetes, config.StoreConsul, config.StoreS3, config.StoreDynamoDB}, cfg.DCS.Type) {
		return cfg.DCS.Addresses()
	}
	var addresses []string
	for _, endpoint := range endpoints {
		if u, err := url.Parse(endpoint); err == nil {
			usual := map[string]string{"http": "80", "https": "443"}[u.Scheme]
			addresses = append(addresses, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), usual)))
		}
	}
	return addresses
}

// clusterLabel is the label that identifies the pods of a cluster. Its value is a hash of the store
// namespace and the cluster name, because label values are more restricted than names.
const clusterLabel = "pghad-cluster"

func clusterLabelOf(cfg *config.Config) string {
	sum := sha256.Sum256([]byte(cfg.Namespace + "/" + cfg.Cluster))
	return hex.EncodeToString(sum[:8])
}

// announcer returns a function that publishes the node's role for service discovery, as a pod label
// or as a Consul service. It returns nil if neither applies.
func announcer(cfg *config.Config, at address, api string, logger *slog.Logger) func(context.Context, callbacks.State) error {
	roles := map[callbacks.State]string{callbacks.Primary: "primary", callbacks.Replica: "replica", callbacks.Stopped: "none"}
	switch {
	case cfg.DCS.Type == config.StoreKubernetes && (cfg.DCS.Kubeconfig == "" || os.Getenv("POD_NAME") != ""):
		pod := cmp.Or(os.Getenv("POD_NAME"), hostName())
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
			service := consul.Service{Name: cfg.Cluster, ID: cfg.Cluster + "/" + cfg.Node, Address: at.host, Port: at.port}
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

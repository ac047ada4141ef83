package stores

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/consul"
	"github.com/pghad/pghad/dcs/dynamodb"
	"github.com/pghad/pghad/dcs/kubernetes"
	"github.com/pghad/pghad/dcs/s3"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
)

// openObject opens a store that keeps all of a cluster's records in a single object, which is named
// after the cluster.
func openObject(ctx context.Context, cfg *config.Config, credentials storeCredentials) (dcs.Store, error) {
	c := cfg.DCS
	name := cfg.Namespace + "/" + cfg.Cluster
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
			Bucket: c.Bucket, Key: name, Region: c.Region, Endpoint: endpoint,
			TLS: credentials.tls, CurrentRoots: credentials.roots, Calm: calm,
		})
	default:
		return dynamodb.Open(ctx, dynamodb.Config{
			Table: c.Table, Key: name, Region: c.Region, Endpoint: endpoint,
			TLS: credentials.tls, CurrentRoots: credentials.roots, Calm: calm,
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
	found := consul.Config{
		Endpoints:    cfg.DCS.Endpoints,
		Key:          key,
		Token:        credentials.password,
		TLS:          credentials.tls,
		CurrentRoots: credentials.roots,
	}
	if token := cfg.DCS.Password; found.Token == nil && !token.IsZero() {
		found.Token = func() (string, error) { return token.Reveal(), nil }
	}
	return found
}

// Addresses returns the host:port addresses of the store's servers.
func Addresses(cfg *config.Config) []string {
	endpoints := embedded.Current(cfg).DCS.Endpoints
	if len(endpoints) == 0 {
		switch cfg.DCS.Type {
		case config.StoreKubernetes:
			if access, err := kubernetesAccess(cfg); err == nil {
				endpoints = []string{access.Server}
			}
		case config.StoreConsul:
			endpoints = []string{"http://127.0.0.1:8500"}
		case config.StoreS3, config.StoreDynamoDB:
			region := cmp.Or(cfg.DCS.Region, os.Getenv("AWS_REGION"), "us-east-1")
			domain := ".amazonaws.com"
			if strings.HasPrefix(region, "cn-") {
				domain += ".cn"
			}
			endpoints = []string{"https://" + cfg.DCS.Type + "." + region + domain}
		}
	}
	objectStores := []string{config.StoreKubernetes, config.StoreConsul, config.StoreS3, config.StoreDynamoDB}
	if !slices.Contains(objectStores, cfg.DCS.Type) {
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

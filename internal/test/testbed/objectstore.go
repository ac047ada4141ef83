package testbed

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/dcs"
)

// objectServer is the server of a store that keeps each cluster in a single object.
type objectServer struct {
	endpoint string
	settings map[string]any // keys of a node's dcs section other than type and endpoints
	// For Kubernetes only: the server certificate, the user that nodes and clients authenticate as,
	// and that user's kubeconfig, which nodes use instead of endpoints.
	files            Certificate
	user, kubeconfig string
	behind           *Server // separate storage backend, or nil
	command          func() *exec.Cmd
	// open creates a client for an object through the given endpoint.
	open func(endpoint, object string) (dcs.Store, error)
	// ready checks the server once and creates any required resources. If it is nil, the read
	// method is used.
	ready func(ctx context.Context, endpoint string) error
}

// objectStores lists the supported single-object stores by kind.
var objectStores = map[string]struct {
	program string
	prepare func(program string, host *Host, cfg StoreConfig) (*objectServer, error)
}{
	StoreConsul:     {"consul", newConsul},
	StoreKubernetes: {"kube-apiserver", newKubernetes},
	StoreS3:         {"minio", newS3},
	StoreDynamoDB:   {"moto_server", newDynamoDB},
}

// newObjectStore prepares a single-object store without starting it.
func newObjectStore(cfg StoreConfig) (*objectServer, *Server, error) {
	kind := objectStores[cfg.Kind]
	program, err := exec.LookPath(kind.program)
	if err != nil {
		return nil, nil, fmt.Errorf("%s is not installed; run the command through scripts/object-stores to provide it", kind.program)
	}
	host, err := cfg.Net.HostOf(cfg.Kind + "1")
	if err != nil {
		return nil, nil, err
	}
	o, err := kind.prepare(program, host, cfg)
	if err != nil {
		return nil, nil, err
	}
	if o.ready == nil {
		o.ready = o.read
	}
	return o, NewServer(ServerConfig{
		Name: cfg.Kind, Log: filepath.Join(cfg.Dir, cfg.Kind+".log"), Data: filepath.Join(cfg.Dir, "data"), Host: host,
		Command: func() (*exec.Cmd, error) { return o.command(), nil },
		Serves:  func(ctx context.Context) error { return o.ready(ctx, o.endpoint) },
	}), nil
}

// read checks that the server responds by reading an object that does not exist.
func (o *objectServer) read(ctx context.Context, endpoint string) error {
	store, err := o.open(endpoint, "ready")
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // cleanup
	asked, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err = store.List(asked, "/")
	return err
}

// OpenObject creates a client of a single-object store for the named object, through the given
// endpoint.
func (s *Store) OpenObject(endpoint, object string) (dcs.Store, error) {
	return s.object.open(endpoint, object)
}

// section returns the dcs section of a node's configuration.
func (o *objectServer) section(kind string) map[string]any {
	if o.kubeconfig != "" {
		return map[string]any{"type": kind, "kubeconfig": o.kubeconfig}
	}
	section := map[string]any{"type": kind, "endpoints": []string{o.endpoint}}
	maps.Copy(section, o.settings)
	return section
}

// Start starts all stopped servers and waits until they are ready.
func (s *Store) Start(ctx context.Context) error {
	if s.object != nil && s.object.behind != nil {
		if err := s.object.behind.Start(ctx); err != nil {
			return err
		}
	}
	return s.group.Start(ctx)
}

// Kill kills all servers, including suspended ones.
func (s *Store) Kill() error {
	err := s.group.Kill()
	if err == nil && s.object != nil && s.object.behind != nil {
		return s.object.behind.Kill()
	}
	return err
}

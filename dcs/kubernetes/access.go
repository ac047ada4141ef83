package kubernetes

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/web"
	"github.com/pghad/pghad/internal/certs"
)

// Access holds the address of the API server and the credentials for it.
type Access struct {
	Server    string // such as https://10.0.0.1:6443
	Namespace string // empty means "default"
	// Token, if set, supplies the bearer token for each request.
	Token        func() (string, error)
	TLS          *tls.Config
	CurrentRoots func() (*x509.CertPool, error)
}

func (a Access) namespace() string { return cmp.Or(a.Namespace, "default") }

// accountDir is where Kubernetes mounts a pod's service account.
const accountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// InCluster returns the Access of the pod's service account.
func InCluster() (Access, error) { return inCluster(accountDir, os.Getenv) }

func inCluster(dir string, env func(string) string) (Access, error) {
	host := env("KUBERNETES_SERVICE_HOST")
	port := env("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return Access{}, errors.New("not running in a pod: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set; specify a kubeconfig")
	}
	namespace, err := os.ReadFile(filepath.Join(dir, "namespace")) //nolint:gosec // created by Kubernetes
	if err != nil {
		return Access{}, fmt.Errorf("could not read the pod's service account: %w; automountServiceAccountToken must be true", err)
	}
	return Access{
		Server: "https://" + net.JoinHostPort(host, port), Namespace: strings.TrimSpace(string(namespace)),
		Token: fileToken(filepath.Join(dir, "token")), CurrentRoots: fileRoots(filepath.Join(dir, "ca.crt")),
	}, nil
}

func fileToken(path string) func() (string, error) {
	return func() (string, error) {
		token, err := os.ReadFile(path) //nolint:gosec // the pod's file, or one that the user configured
		if err == nil && len(token) == 0 {
			err = errors.New(path + " is empty")
		}
		return strings.TrimSpace(string(token)), err
	}
}

func fileRoots(path string) func() (*x509.CertPool, error) {
	return func() (*x509.CertPool, error) {
		data, err := os.ReadFile(path) //nolint:gosec // the pod's file, or one that the user configured
		if err != nil {
			return nil, err
		}
		return certs.ParsePool(path, data)
	}
}

func (a Access) client() (*web.Client, error) {
	client, err := web.New(web.Config{Endpoints: []string{a.Server}, TLS: a.TLS, CurrentRoots: a.CurrentRoots})
	if err != nil {
		return nil, fmt.Errorf("kubernetes: %w", err)
	}
	return client, nil
}

// request builds an API request that uses the current token.
func (a Access) request(method, path, contentType string, body []byte) web.Request {
	header := http.Header{"Accept": {"application/json"}, "User-Agent": {"pghad"}}
	if contentType != "" {
		header.Set("Content-Type", contentType)
	}
	return web.Request{Method: method, Path: path, Header: header, Body: body, Sign: func(r *http.Request) error {
		if a.Token == nil {
			return nil
		}
		token, err := a.Token()
		if err != nil {
			return fmt.Errorf("%w: read token: %w", dcs.ErrDenied, err)
		}
		if token != "" {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		return nil
	}}
}

package kubernetes

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/web"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/input"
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
	host, port := env("KUBERNETES_SERVICE_HOST"), env("KUBERNETES_SERVICE_PORT")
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

// kubeconfig is the supported subset of a kubeconfig file.
type kubeconfig struct {
	CurrentContext string `yaml:"current-context"`
	Contexts       []struct {
		Name    string
		Context struct{ Cluster, User, Namespace string }
	}
	Clusters []struct {
		Name    string
		Cluster struct {
			Server   string
			CA       string `yaml:"certificate-authority"`
			CAData   string `yaml:"certificate-authority-data"`
			Insecure bool   `yaml:"insecure-skip-tls-verify"`
			Name     string `yaml:"tls-server-name"`
		}
	}
	Users []struct {
		Name string
		User struct {
			Token     string
			TokenFile string `yaml:"tokenFile"`
			Cert      string `yaml:"client-certificate"`
			CertData  string `yaml:"client-certificate-data"`
			Key       string `yaml:"client-key"`
			KeyData   string `yaml:"client-key-data"`
			Exec      any
		}
	}
}

// FromKubeconfig returns the Access for a context in a kubeconfig file. An empty context selects
// the current one. Users with exec credential plugins are not supported; use a token instead.
func FromKubeconfig(path, context string) (Access, error) {
	data, err := input.ReadFile(path)
	if err != nil {
		return Access{}, err
	}
	if _, err := input.CheckYAML(data); err != nil {
		return Access{}, fmt.Errorf("%s is not a valid kubeconfig: %w", path, err)
	}
	var k kubeconfig
	if err := yaml.Unmarshal(data, &k); err != nil {
		return Access{}, fmt.Errorf("%s is not a valid kubeconfig: %s", path, strings.SplitN(err.Error(), "\n", 2)[0])
	}
	if context == "" {
		context = k.CurrentContext
	}
	access, err := k.access(context, func(file string) string {
		if file == "" || filepath.IsAbs(file) {
			return file
		}
		return filepath.Join(filepath.Dir(path), file)
	})
	if err != nil {
		return Access{}, fmt.Errorf("%s: %w", path, err)
	}
	return access, nil
}

func (k *kubeconfig) access(context string, at func(string) string) (Access, error) {
	a := Access{Namespace: "default", TLS: &tls.Config{MinVersion: tls.VersionTLS12}}
	cluster, user, known := "", "", false
	for _, c := range k.Contexts {
		if c.Name == context {
			cluster, user, known = c.Context.Cluster, c.Context.User, true
			if c.Context.Namespace != "" {
				a.Namespace = c.Context.Namespace
			}
		}
	}
	if !known {
		return a, fmt.Errorf("context %q does not exist", context)
	}
	for _, c := range k.Clusters {
		if c.Name != cluster {
			continue
		}
		a.Server, a.TLS.ServerName, a.TLS.InsecureSkipVerify = c.Cluster.Server, c.Cluster.Name, c.Cluster.Insecure
		if c.Cluster.CA != "" {
			a.CurrentRoots = fileRoots(at(c.Cluster.CA))
		}
		if data, err := base64.StdEncoding.DecodeString(c.Cluster.CAData); err != nil {
			return a, fmt.Errorf("certificate-authority-data: %w", err)
		} else if len(data) > 0 {
			if a.TLS.RootCAs, err = certs.ParsePool("certificate-authority-data", data); err != nil {
				return a, err
			}
		}
	}
	if a.Server == "" {
		return a, fmt.Errorf("context %q has no cluster with a server", context)
	}
	for _, u := range k.Users {
		if u.Name != user {
			continue
		}
		switch {
		case u.User.Exec != nil:
			return a, fmt.Errorf("user %q uses an exec credential plugin, which is not supported; use a service account token", user)
		case u.User.TokenFile != "":
			a.Token = fileToken(at(u.User.TokenFile))
		case u.User.Token != "":
			a.Token = func() (string, error) { return u.User.Token, nil }
		}
		if u.User.Cert != "" {
			a.TLS.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				pair, err := tls.LoadX509KeyPair(at(u.User.Cert), at(u.User.Key))
				return &pair, err
			}
		} else if u.User.CertData != "" {
			cert, errCert := base64.StdEncoding.DecodeString(u.User.CertData)
			key, errKey := base64.StdEncoding.DecodeString(u.User.KeyData)
			pair, err := tls.X509KeyPair(cert, key)
			if err = errors.Join(errCert, errKey, err); err != nil {
				return a, fmt.Errorf("client-certificate-data of user %q: %w", user, err)
			}
			a.TLS.Certificates = []tls.Certificate{pair}
		}
	}
	return a, nil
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
		r.Header.Set("Authorization", "Bearer "+token)
		return nil
	}}
}

package kubernetes

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"path/filepath"

	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/dcs/internal/recovery"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/internal/input/yamldoc"
)

// kubeconfig is the supported subset of a kubeconfig file.
type kubeconfig struct {
	CurrentContext string `yaml:"current-context"`
	Contexts       []struct {
		Name    string
		Context struct {
			Cluster, User string
			Namespace     strictString
		}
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
			Token     strictString
			TokenFile string `yaml:"tokenFile"`
			Cert      string `yaml:"client-certificate"`
			CertData  string `yaml:"client-certificate-data"`
			Key       string `yaml:"client-key"`
			KeyData   string `yaml:"client-key-data"`
			Exec      any
		}
	}
}

// strictString rejects an unquoted number or boolean, because parsers disagree on whether a value
// such as 010 means 010, 10 or 8.
type strictString string

// UnmarshalYAML implements yaml.Unmarshaler.
func (s *strictString) UnmarshalYAML(node *yaml.Node) error {
	if node.Tag != "!!str" {
		return errors.New("not a string")
	}
	*s = strictString(node.Value)
	return nil
}

// FromKubeconfig returns the Access for a context in a kubeconfig file. An empty context selects
// the current one. Users with exec credential plugins are not supported; use a token instead.
//
// The Access rereads the context's credentials whenever it uses them, and keeps the last readable ones.
func FromKubeconfig(path, context string) (Access, error) {
	access, err := readKubeconfig(path, &context)
	if err != nil {
		return access, err
	}
	server := access.Server
	anonymous := access.isAnonymous()
	current := recovery.KeepLast(func() (credentials, error) {
		now, err := readKubeconfig(path, new(context))
		if err != nil {
			return credentials{}, err
		}
		// A half-written file can lack the user, and another cluster's token must not go to this server.
		if now.Server != server || now.isAnonymous() && !anonymous {
			return credentials{}, fmt.Errorf("%s no longer has credentials for %s", path, server)
		}
		return now.load()
	})
	_, _ = current() // The first request reports a missing file.
	access.Token = func() (string, error) {
		c, err := current()
		return c.token, err
	}
	access.TLS.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		c, err := current()
		return c.pair, err
	}
	if access.CurrentRoots != nil || access.TLS.RootCAs != nil {
		access.CurrentRoots = func() (*x509.CertPool, error) {
			c, err := current()
			return c.roots, err
		}
	}
	return access, nil
}

// credentials holds the contents of a kubeconfig and of the files that it names.
type credentials struct {
	token string
	pair  *tls.Certificate
	roots *x509.CertPool
}

func (a Access) isAnonymous() bool {
	return a.Token == nil && a.TLS.GetClientCertificate == nil && a.TLS.Certificates == nil
}

func (a Access) load() (c credentials, err error) {
	c.pair = new(tls.Certificate)
	c.roots = a.TLS.RootCAs
	if a.TLS.Certificates != nil {
		c.pair = &a.TLS.Certificates[0]
	} else if a.TLS.GetClientCertificate != nil {
		c.pair, err = a.TLS.GetClientCertificate(nil)
	}
	if a.Token != nil && err == nil {
		c.token, err = a.Token()
	}
	if a.CurrentRoots != nil && err == nil {
		c.roots, err = a.CurrentRoots()
	}
	return c, err
}

// readKubeconfig sets an empty context to the file's current one.
func readKubeconfig(path string, context *string) (Access, error) {
	data, err := input.ReadFile(path)
	if err != nil {
		return Access{}, err
	}
	k, err := parseKubeconfig(data)
	if err != nil {
		return Access{}, fmt.Errorf("%s is not a valid kubeconfig: %w", path, err)
	}
	*context = cmp.Or(*context, k.CurrentContext)
	access, err := k.access(*context, func(file string) string {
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

func parseKubeconfig(data []byte) (*kubeconfig, error) {
	root, invalid := yamldoc.Parse(data)
	if invalid != nil {
		return nil, invalid
	}
	var k kubeconfig
	err := root.Load(&k)
	// The library's message quotes the value, which could be a token.
	if failure, ok := errors.AsType[*yaml.LoadError](err); ok {
		reason := errors.New("found a repeated key or a value of the wrong type; put quotes around text that looks like a number")
		return nil, &yamldoc.Error{Line: failure.Mark.Line, Column: failure.Mark.Column, Err: reason}
	}
	return &k, err
}

func (k *kubeconfig) access(context string, at func(string) string) (Access, error) {
	a := Access{Namespace: "default", TLS: &tls.Config{MinVersion: tls.VersionTLS12}}
	cluster := ""
	user := ""
	known := false
	for _, c := range k.Contexts {
		if c.Name == context {
			cluster = c.Context.Cluster
			user = c.Context.User
			known = true
			if c.Context.Namespace != "" {
				a.Namespace = string(c.Context.Namespace)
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
		a.Server = c.Cluster.Server
		a.TLS.ServerName = c.Cluster.Name
		a.TLS.InsecureSkipVerify = c.Cluster.Insecure //nolint:gosec // the user's kubeconfig asks for it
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
			a.Token = func() (string, error) { return string(u.User.Token), nil }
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

package testbed

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/kubernetes"
)

// kubernetesPort is the port that the API server uses on a dedicated host.
const kubernetesPort = 6443

// Users of the API server. Each name is also the user's bearer token.
const (
	KubernetesAdmin    = "admin"
	KubernetesAccount  = "pghad"    // service account pghad in the default namespace; grant it permissions with Apply
	KubernetesStranger = "stranger" // has no permissions
)

// newKubernetes prepares an API server with its own etcd.
func newKubernetes(program string, host *Host, cfg StoreConfig) (*objectServer, error) {
	etcd, err := NewEtcdServer(EtcdConfig{Dir: cfg.Dir, Host: host})
	if err != nil {
		return nil, err
	}
	ports, err := host.ports(kubernetesPort)
	if err != nil {
		return nil, err
	}
	var others []netip.Addr
	if host != nil {
		others = append(others, host.Addr)
	}
	files, err := NewCertificate(cfg.Dir, others...)
	if err != nil {
		return nil, err
	}
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return nil, fmt.Errorf("generate service account key: %w", err)
	}
	signer, tokens := filepath.Join(cfg.Dir, "signer.pem"), filepath.Join(cfg.Dir, "tokens.csv")
	for path, content := range map[string][]byte{
		signer: pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}),
		tokens: fmt.Appendf(nil, "%[1]s,%[1]s,1,system:masters\n%[2]s,system:serviceaccount:default:%[2]s,2\n%[3]s,%[3]s,3\n",
			KubernetesAdmin, KubernetesAccount, KubernetesStranger),
	} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return nil, fmt.Errorf("prepare Kubernetes: %w", err)
		}
	}
	endpoint := "https://" + host.at(ports[0])
	admin, err := writeKubeconfig(cfg.Dir, endpoint, KubernetesAdmin)
	if err != nil {
		return nil, err
	}
	o := &objectServer{
		endpoint: endpoint, behind: etcd.Server, files: files, user: KubernetesAdmin, kubeconfig: admin,
		command: func() *exec.Cmd {
			return exec.Command(program, "--etcd-servers="+etcd.Endpoints()[0], "--token-auth-file="+tokens, "--authorization-mode=RBAC", //nolint:gosec // installed by the user
				"--bind-address="+host.Address(), "--advertise-address="+host.Address(), "--secure-port="+strconv.Itoa(ports[0]),
				"--tls-cert-file="+files.Cert, "--tls-private-key-file="+files.Key, "--cert-dir="+cfg.Dir, "--endpoint-reconciler-type=none",
				"--service-account-issuer=https://test", "--service-account-key-file="+signer, "--service-account-signing-key-file="+signer,
				"--service-cluster-ip-range=10.0.0.0/24", "--disable-admission-plugins=ServiceAccount", "--profiling=false")
		},
		ready: func(ctx context.Context, _ string) error {
			_, err := kubernetesRequest(ctx, admin, http.MethodGet, "/api/v1/namespaces/default", nil)
			return err
		},
	}
	o.open = func(endpoint, object string) (dcs.Store, error) {
		access, err := kubernetes.FromKubeconfig(o.kubeconfig, "")
		if err != nil {
			return nil, err
		}
		access.Server = endpoint
		return kubernetes.Open(kubernetes.Config{Access: access, Name: strings.ReplaceAll(object, "/", ".")})
	}
	return o, nil
}

// writeKubeconfig writes a user's kubeconfig and returns its path. The file refers to the CA
// certificate that NewCertificate wrote to the same directory.
func writeKubeconfig(dir, endpoint, token string) (string, error) {
	text, err := yaml.Marshal(map[string]any{
		"current-context": "test",
		"contexts":        []any{map[string]any{"name": "test", "context": map[string]string{"cluster": "test", "user": token, "namespace": "default"}}},
		"clusters":        []any{map[string]any{"name": "test", "cluster": map[string]string{"server": endpoint, "certificate-authority": "ca.pem"}}},
		"users":           []any{map[string]any{"name": token, "user": map[string]string{"token": token}}},
	})
	path := filepath.Join(dir, kubeconfigOf(token))
	if err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		return "", fmt.Errorf("write a kubeconfig: %w", err)
	}
	return path, nil
}

func kubeconfigOf(token string) string { return "kubeconfig-" + token }

// KubernetesUser selects the user that nodes and clients prepared after this call authenticate as.
func (s *Store) KubernetesUser(token string) (err error) {
	s.object.user = token
	s.object.kubeconfig, err = writeKubeconfig(filepath.Dir(s.object.kubeconfig), s.object.endpoint, token)
	return err
}

// KubernetesRequest sends a request to the API server as the administrator.
func (s *Store) KubernetesRequest(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	return kubernetesRequest(ctx, filepath.Join(filepath.Dir(s.object.kubeconfig), kubeconfigOf(KubernetesAdmin)), method, path, body)
}

func kubernetesRequest(ctx context.Context, kubeconfig, method, path string, body []byte) ([]byte, error) {
	access, err := kubernetes.FromKubeconfig(kubeconfig, "")
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, access.Server+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+KubernetesAdmin)
	request.Header.Set("Content-Type", "application/yaml")
	security := access.TLS.Clone()
	if security.RootCAs, err = access.CurrentRoots(); err != nil {
		return nil, err
	}
	transport := &http.Transport{TLSClientConfig: security, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return text, err
}

// Apply creates the objects of a manifest in the default namespace. Unknown fields are an error.
func (s *Store) Apply(ctx context.Context, manifest string) error {
	for document := range strings.SplitSeq(manifest, "\n---\n") {
		var parsed map[string]any
		if err := yaml.Unmarshal([]byte(document), &parsed); err != nil {
			return fmt.Errorf("manifest: %w", err)
		}
		kind, _ := parsed["kind"].(string)
		group := "/api/v1"
		if version, _ := parsed["apiVersion"].(string); version != "v1" {
			group = "/apis/" + version
		}
		subjects, _ := parsed["subjects"].([]any) // kubectl would fill in their namespace
		for _, subject := range subjects {
			if subject, is := subject.(map[string]any); is {
				subject["namespace"] = "default"
			}
		}
		body, err := json.Marshal(parsed)
		if err != nil {
			return fmt.Errorf("manifest: %w", err)
		}
		resource := strings.Replace(strings.ToLower(kind)+"s", "policys", "policies", 1)
		if _, err := s.KubernetesRequest(ctx, http.MethodPost, group+"/namespaces/default/"+resource+"?fieldValidation=Strict", body); err != nil {
			return err
		}
	}
	return nil
}

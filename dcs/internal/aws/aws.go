// Package aws signs requests to AWS services and to compatible services.
package aws

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs/internal/web"
	"github.com/pghad/pghad/internal/timectx"
)

// Signer signs requests with credentials from the SDK's default chain: the environment, the shared
// files, or the container or instance role. Credentials are refreshed when they expire or the
// shared files change.
type Signer struct {
	Region string
	load   func(context.Context) (aws.Config, error)
	signer *v4.Signer

	last atomic.Pointer[aws.Credentials]

	mu          sync.Mutex
	credentials aws.CredentialsProvider
	files       string // fingerprint of the shared files at the time the credentials were loaded
}

// NewSigner loads the region and credentials. A non-empty region overrides the environment.
func NewSigner(ctx context.Context, region string) (*Signer, error) {
	var options []func(*config.LoadOptions) error
	if region != "" {
		options = append(options, config.WithRegion(region))
	}
	s := &Signer{
		load:   func(ctx context.Context) (aws.Config, error) { return config.LoadDefaultConfig(ctx, options...) },
		signer: v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true }), files: sharedFiles(),
	}
	found, err := s.load(ctx)
	if err != nil {
		return nil, fmt.Errorf("load AWS configuration: %w", err)
	}
	if found.Region == "" {
		return nil, errors.New("no AWS region is configured: set dcs.region or AWS_REGION")
	}
	s.Region = found.Region
	s.credentials = found.Credentials
	return s, nil
}

// sharedFiles returns a fingerprint of the shared configuration files.
func sharedFiles() string {
	var state strings.Builder
	for _, path := range []string{
		cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename()),
		cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename()),
	} {
		if file, err := os.Stat(path); err == nil {
			fmt.Fprintf(&state, "%s %d %s\n", path, file.Size(), file.ModTime())
		}
	}
	return state.String()
}

// provider returns the current credentials provider. If the shared files are unreadable, for
// example while they are being written, the previous provider is kept.
func (s *Signer) provider(ctx context.Context) aws.CredentialsProvider {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := sharedFiles(); now != s.files {
		if found, err := s.load(ctx); err == nil && found.Credentials != nil {
			s.credentials = found.Credentials
			s.files = now
		}
	}
	return s.credentials
}

// refreshWait limits the wait for new credentials while the old ones are valid. The SDK continues in the
// background.
const refreshWait = 100 * time.Millisecond

// retrieve returns the current credentials, or else the last ones until they expire.
func (s *Signer) retrieve(ctx context.Context) (aws.Credentials, error) {
	provider := s.provider(ctx)
	last := s.last.Load()
	valid := last != nil && !last.Expired()
	if valid {
		var cancel context.CancelFunc
		ctx, cancel = timectx.With(ctx, clock.New(), refreshWait, "refreshing the AWS credentials")
		defer cancel()
	}
	credentials, err := provider.Retrieve(ctx)
	if err == nil {
		s.last.Store(&credentials)
	} else if valid {
		return *last, nil
	}
	return credentials, err
}

// Servers returns the configuration of a client that uses this signer. Unless the caller names CAs, it
// trusts AWS_CA_BUNDLE in addition to the system's. It ignores AWS_ENDPOINT_URL: that may be set for a
// backup tool, and a node on another store could become a second primary.
func (s *Signer) Servers(endpoint string, security *tls.Config, roots func() (*x509.CertPool, error)) web.Config {
	callerNamesCAs := roots != nil || security != nil && security.RootCAs != nil
	if path := os.Getenv("AWS_CA_BUNDLE"); path != "" && !callerNamesCAs {
		roots = func() (*x509.CertPool, error) {
			bundle, errBundle := os.ReadFile(path) //nolint:gosec // the user configures the path
			pool, err := x509.SystemCertPool()
			if err == nil {
				pool.AppendCertsFromPEM(bundle)
			}
			return pool, errors.Join(errBundle, err)
		}
	}
	return web.Config{Endpoints: []string{endpoint}, TLS: security, CurrentRoots: roots, ForgetLogin: func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.files = "outdated"
	}}
}

// Sign returns a function for web.Request.Sign that signs a request with the given body for the
// named AWS service.
func (s *Signer) Sign(service string, body []byte) func(*http.Request) error {
	return func(r *http.Request) error {
		credentials, err := s.retrieve(r.Context())
		if err != nil {
			return withoutCredentials(err)
		}
		sum := sha256.Sum256(body)
		hash := hex.EncodeToString(sum[:])
		r.Header.Set("X-Amz-Content-Sha256", hash)
		return s.signer.SignHTTP(r.Context(), credentials, r, hash, service, s.Region, time.Now()) //nolint:forbidigo // signatures require the real time
	}
}

// withoutCredentials replaces the SDK's error, which mentions only the instance role, with one that
// lists all credential sources.
func withoutCredentials(err error) error {
	if strings.Contains(err.Error(), "no EC2 IMDS role found") {
		return errors.New("no AWS credentials found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, create ~/.aws/credentials, or assign an IAM role to this host")
	}
	return fmt.Errorf("load AWS credentials: %w", err)
}

// partitionDomains maps the prefixes of regions to their domains, unless that is amazonaws.com. The source
// is the SDK's partitions.json, which it does not export.
var partitionDomains = map[string]string{
	"cn-":      "amazonaws.com.cn",
	"eusc-":    "amazonaws.eu",
	"eu-isoe-": "cloud.adc-e.uk",
	"us-iso-":  "c2s.ic.gov",
	"us-isob-": "sc2s.sgov.gov",
	"us-isof-": "csp.hci.ic.gov",
}

// Host returns the host name of an AWS service in a region.
func Host(service, region string) string {
	for prefix, domain := range partitionDomains {
		if strings.HasPrefix(region, prefix) {
			return service + "." + region + "." + domain
		}
	}
	return service + "." + region + ".amazonaws.com"
}

// EscapePath escapes a path as request signing requires: everything except letters, digits, "-._~"
// and slashes.
func EscapePath(path string) string {
	var escaped strings.Builder
	for _, c := range []byte(path) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', strings.IndexByte("-._~/", c) >= 0:
			escaped.WriteByte(c)
		default:
			fmt.Fprintf(&escaped, "%%%02X", c)
		}
	}
	return escaped.String()
}

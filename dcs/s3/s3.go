// Package s3 implements dcs.Store on a single object in Amazon S3, or in a compatible store that
// honors conditional writes (If-Match and If-None-Match). It needs only a bucket, not a server.
//
// Use Check to verify that a store honors conditional writes. One that does not could produce two
// leaders.
package s3

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/aws"
	"github.com/pghad/pghad/dcs/internal/web"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/object"
)

// Config configures a Store. Bucket and Key are required. Credentials come from the AWS SDK's
// default chain: the environment, the shared files, or the container or instance role.
type Config struct {
	Bucket, Key string
	Region      string // defaults to AWS_REGION or the shared configuration
	// Endpoint is the URL of an S3-compatible store, such as https://minio.example:9000. The
	// default is Amazon S3.
	Endpoint     string
	TLS          *tls.Config
	CurrentRoots func() (*x509.CertPool, error)

	// Calm is the polling interval of watches while the cluster is idle; see object.Config.
	Calm  time.Duration
	Clock clock.Clock // defaults to the real clock
}

// Store implements dcs.Store on an S3 object.
type Store struct {
	*object.Store
	file *file
}

// Open returns a Store. It loads the AWS configuration but does not access the bucket.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	if cfg.Bucket == "" || strings.Trim(cfg.Key, "/") == "" {
		return nil, fmt.Errorf("s3: Bucket and Key are required: %w", dcs.ErrInvalid)
	}
	signer, err := aws.NewSigner(ctx, cfg.Region)
	if err != nil {
		return nil, fmt.Errorf("s3: %w", err)
	}
	endpoint := cfg.Endpoint
	bucket := "/" + aws.EscapePath(cfg.Bucket)
	switch {
	case endpoint != "":
	case strings.Contains(cfg.Bucket, "."): // Amazon's wildcard certificate does not match bucket names with dots
		endpoint = "https://" + aws.Host("s3", signer.Region)
	default:
		endpoint = "https://" + cfg.Bucket + "." + aws.Host("s3", signer.Region)
		bucket = ""
	}
	servers := signer.Servers(endpoint, cfg.TLS, cfg.CurrentRoots)
	client, err := web.New(servers)
	if err != nil {
		return nil, fmt.Errorf("s3: %w", err)
	}
	key := strings.Trim(cfg.Key, "/")
	f := &file{
		client:  client,
		servers: servers,
		signer:  signer,
		bucket:  cmp.Or(bucket, "/"),
		path:    bucket + "/" + aws.EscapePath(key),
	}
	store, err := object.Open(object.Config{
		Object:   f,
		Name:     "s3://" + cfg.Bucket + "/" + key,
		Exposure: exposure.Link{Service: "S3", Addresses: []string{endpoint}, Login: true}.Check(),
		Compress: true,
		Calm:     cfg.Calm,
		Clock:    cfg.Clock,
	})
	if err != nil {
		return nil, err
	}
	return &Store{store, f}, nil
}

// Close implements dcs.Store.
func (s *Store) Close() error {
	defer s.file.client.Close()
	return s.Store.Close()
}

// file implements object.Object. Its version is the ETag, which is derived from the content. The
// content includes a write counter, so versions never repeat.
type file struct {
	client  *web.Client
	servers web.Config // the configuration that the client field was created from
	signer  *aws.Signer
	bucket  string // path of the bucket
	path    string
}

func (f *file) do(ctx context.Context, method string, header http.Header, body []byte) (web.Answer, error) {
	request := web.Request{Method: method, Path: f.path, Header: header, Body: body, Sign: f.signer.Sign("s3", body)}
	return f.client.Do(ctx, request)
}

// Read implements object.Object.
func (f *file) Read(ctx context.Context) (_ object.Version, _ []byte, err error) {
	defer f.client.Observe("read")(&err)
	answer, err := f.do(ctx, http.MethodGet, nil, nil)
	switch {
	case err != nil:
		return "", nil, err
	case isAbsent(answer):
		return "", nil, nil
	case answer.Status != http.StatusOK:
		return "", nil, refusal(answer)
	case answer.Header.Get("ETag") == "":
		return "", nil, answer.Unrecognized("S3")
	}
	return object.Version(answer.Header.Get("ETag")), answer.Body, nil
}

// Replace implements object.Object.
func (f *file) Replace(ctx context.Context, old object.Version, content []byte) (_ object.Version, err error) {
	defer f.client.Observe("write")(&err)
	header := http.Header{"If-None-Match": {"*"}}
	if old != "" {
		header = http.Header{"If-Match": {string(old)}}
	}
	answer, err := f.do(ctx, http.MethodPut, header, content)
	switch {
	case err != nil:
		return "", err
	case answer.Status == http.StatusPreconditionFailed, answer.Status == http.StatusConflict, old != "" && isAbsent(answer):
		return "", fmt.Errorf("the object was modified concurrently: %w", dcs.ErrConflict)
	case answer.Status != http.StatusOK:
		return "", refusal(answer)
	case answer.Header.Get("ETag") == "":
		return "", answer.Unrecognized("S3")
	}
	return object.Version(answer.Header.Get("ETag")), nil
}

// isAbsent reports whether S3 itself has answered that the object does not exist.
func isAbsent(answer web.Answer) bool {
	return answer.Status == http.StatusNotFound && strings.Contains(string(answer.Body), "NoSuchKey")
}

// refusal returns the error for a rejected request. S3 uses status 400 for expired credentials.
func refusal(answer web.Answer) error {
	var parsed struct {
		Code    string `xml:"Code"`
		Message string `xml:"Message"`
	}
	if xml.Unmarshal(answer.Body, &parsed) == nil && parsed.Code != "" {
		answer.Body = []byte(parsed.Code + ": " + parsed.Message)
		answer.FromService = true
	}
	switch parsed.Code {
	case "ExpiredToken", "InvalidToken", "TokenRefreshRequired":
		answer.Status = http.StatusForbidden
	case "RequestTimeout": // MinIO also returns this when its own disks time out
		answer.Status = http.StatusRequestTimeout
	}
	err := answer.Refusal()
	if answer.Status == http.StatusTooManyRequests {
		return &throttled{err}
	}
	return err
}

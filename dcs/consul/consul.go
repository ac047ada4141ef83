// Package consul implements dcs.Store on a single key in Consul's KV store, which is updated by
// check-and-set.
//
// Consul's own sessions and transactions fit the dcs contract poorly: a session lasts at least 10 s
// and up to twice its TTL, a lost lock is blocked for a delay, and a transaction is limited to 64
// operations. Sessions are therefore implemented within that one key.
package consul

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
	"github.com/pghad/pghad/dcs/internal/web"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/object"
	"github.com/pghad/pghad/internal/timectx"
)

// Config configures a Store. Key is required.
type Config struct {
	// Endpoints lists the URLs of Consul agents. The default is http://127.0.0.1:8500.
	Endpoints []string
	// Key is the key that holds the state of one cluster, such as service/orders.
	Key string
	// Token, if set, supplies the ACL token for each request. The token needs key:write permission
	// on Key.
	Token        func() (string, error)
	Datacenter   string // defaults to the agent's datacenter
	TLS          *tls.Config
	CurrentRoots func() (*x509.CertPool, error)

	Clock clock.Clock // defaults to the real clock
}

const (
	// maxSize is the largest value that fits in a Consul transaction. The limit of 512 KiB applies after
	// base64 encoding, and includes the key and the JSON around the value.
	maxSize = 382 << 10
	// waitFor is the duration of a blocking query. A client may not notice a rollback of Consul's
	// data for that long.
	waitFor = 30 * time.Second
	// waitSlack is the extra time allowed for the response. Consul adds up to waitFor/16.
	waitSlack = 10 * time.Second
)

// keyStore implements dcs.Store on Consul.
type keyStore struct {
	*object.Store
	key *key
}

// Open returns a store. It does not contact Consul.
func Open(cfg Config) (dcs.Store, error) {
	store, err := open(cfg)
	if err != nil {
		return nil, err
	}
	return store, nil
}

func open(cfg Config) (*keyStore, error) {
	if len(cfg.Endpoints) == 0 {
		cfg.Endpoints = []string{"http://127.0.0.1:8500"}
	}
	name := strings.Trim(cfg.Key, "/")
	if name == "" {
		return nil, fmt.Errorf("consul: Key is required: %w", dcs.ErrInvalid)
	}
	client, err := web.New(web.Config{Endpoints: cfg.Endpoints, TLS: cfg.TLS, CurrentRoots: cfg.CurrentRoots})
	if err != nil {
		return nil, fmt.Errorf("consul: %w", err)
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	link := exposure.Link{Service: "Consul", Addresses: cfg.Endpoints, Login: cfg.Token != nil || exposure.HasCertificate(cfg.TLS)}
	cfg.Token = recovery.KeepLast(cfg.Token)
	k := &key{client: client, cfg: cfg, name: name, path: "/v1/kv/" + (&url.URL{Path: name}).EscapedPath()}
	store, err := object.Open(object.Config{
		Object:   k,
		Name:     "key " + name + " in Consul",
		Exposure: link.Check(),
		MaxSize:  maxSize,
		Compress: true,
		Clock:    cfg.Clock,
	})
	if err != nil {
		return nil, err
	}
	return &keyStore{store, k}, nil
}

// Close implements dcs.Store.
func (s *keyStore) Close() error {
	defer s.key.client.Close()
	return s.Store.Close()
}

// key implements object.Object. Its version is Consul's ModifyIndex, which always increases, even
// across deletion.
type key struct {
	client *web.Client
	cfg    Config
	name   string
	path   string
}

// request sends a request with the current token.
func (k *key) request(ctx context.Context, method, path string, query url.Values, body []byte) (web.Answer, error) {
	header := http.Header{}
	if k.cfg.Token != nil {
		token, err := k.cfg.Token()
		if err != nil {
			return web.Answer{}, fmt.Errorf("%w: get ACL token: %w", dcs.ErrUnavailable, err)
		}
		header.Set("X-Consul-Token", token)
	}
	if k.cfg.Datacenter != "" {
		query.Set("dc", k.cfg.Datacenter)
	}
	return k.client.Do(ctx, web.Request{Method: method, Path: path + "?" + query.Encode(), Header: header, Body: body})
}

// kvPair is an entry in a Consul KV response.
type kvPair struct {
	Value       string `json:"Value"`
	ModifyIndex uint64 `json:"ModifyIndex"`
}

func version(index uint64) object.Version { return object.Version(strconv.FormatUint(index, 10)) }

// Read implements object.Object.
func (k *key) Read(ctx context.Context) (_ object.Version, _ []byte, err error) {
	defer k.client.Observe("read")(&err)
	now, content, _, err := k.get(ctx, url.Values{})
	return now, content, err
}

// get reads the key. The returned index is the value to pass to the next blocking query.
func (k *key) get(ctx context.Context, query url.Values) (now object.Version, content []byte, index string, err error) {
	query.Set("consistent", "")
	answer, err := k.request(ctx, http.MethodGet, k.path, query, nil)
	index = answer.Header.Get("X-Consul-Index")
	switch {
	case err != nil:
		return "", nil, "", err
	case answer.Status == http.StatusNotFound && index != "":
		return "", nil, index, nil
	case answer.Status != http.StatusOK:
		return "", nil, "", answer.Refusal()
	}
	var all []kvPair
	if err := json.Unmarshal(answer.Body, &all); err != nil || len(all) != 1 {
		return "", nil, "", answer.Unrecognized("Consul")
	}
	if content, err = base64.StdEncoding.DecodeString(all[0].Value); err != nil {
		return "", nil, "", fmt.Errorf("%w: decode value: %w", dcs.ErrUnavailable, err)
	}
	return version(all[0].ModifyIndex), content, index, nil
}

// Wait implements object.Waiter with blocking queries.
func (k *key) Wait(ctx context.Context, known object.Version) (object.Version, []byte, error) {
	index := string(known)
	for {
		query := url.Values{}
		if index != "" {
			query.Set("index", index)
			query.Set("wait", waitFor.String())
		}
		asked, cancel := timectx.With(ctx, k.cfg.Clock, waitFor+waitSlack, "a blocking query to Consul")
		now, content, next, err := k.get(asked, query)
		cancel()
		if err != nil || now != known {
			return now, content, err
		}
		index = next
	}
}

// Replace implements object.Object. It uses a transaction, because that returns the new version.
func (k *key) Replace(ctx context.Context, old object.Version, content []byte) (_ object.Version, err error) {
	defer k.client.Observe("write")(&err)
	index, err := strconv.ParseUint(cmp.Or(string(old), "0"), 10, 64) // 0 means that the key must not exist
	if err != nil {
		return "", fmt.Errorf("%w: version %q", dcs.ErrInvalid, old)
	}
	body, err := json.Marshal([]any{map[string]any{"KV": map[string]any{
		"Verb": "cas", "Key": k.name, "Index": index, "Value": content, // encoded as base64, as Consul requires
	}}})
	if err != nil {
		return "", fmt.Errorf("%w: %w", dcs.ErrInvalid, err)
	}
	answer, err := k.request(ctx, http.MethodPut, "/v1/txn", url.Values{}, body)
	switch {
	case err != nil:
		return "", err
	case answer.Status == http.StatusConflict:
		return "", refusal(answer)
	case answer.Status != http.StatusOK:
		// Consul checks its rate limits before it processes a request.
		answer.NothingDone = bytes.HasPrefix(answer.Body, []byte("rate limit exceeded"))
		return "", answer.Refusal()
	}
	var written struct {
		Results []struct {
			KV kvPair `json:"KV"`
		} `json:"Results"`
	}
	if err := json.Unmarshal(answer.Body, &written); err != nil || len(written.Results) != 1 {
		return "", answer.Unrecognized("Consul")
	}
	return version(written.Results[0].KV.ModifyIndex), nil
}

// refusal returns the error for a transaction that Consul rolled back, either because the key
// changed or because the token may not write it.
func refusal(answer web.Answer) error {
	var parsed struct {
		Errors []struct {
			What string `json:"What"`
		} `json:"Errors"`
	}
	if json.Unmarshal(answer.Body, &parsed) != nil || len(parsed.Errors) == 0 || strings.Contains(parsed.Errors[0].What, "index is stale") {
		return fmt.Errorf("the key was modified concurrently: %w", dcs.ErrConflict)
	}
	answer.Body = []byte(parsed.Errors[0].What)
	if strings.Contains(parsed.Errors[0].What, "ermission denied") {
		answer.Status = http.StatusForbidden
		answer.Body = append(answer.Body, "; the token needs write permission on the cluster's keys and on sessions"...)
	}
	return answer.Refusal()
}

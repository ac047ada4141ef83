package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
	"github.com/pghad/pghad/dcs/internal/web"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/object"
)

// Config configures a Store. Access and Name are required.
type Config struct {
	Access Access
	// Name is the name of the ConfigMap, which is created by the first write.
	Name string
	// Labels are set on the ConfigMap when it is created.
	Labels map[string]string
	Clock  clock.Clock // defaults to the real clock
}

// field is the ConfigMap key that holds the state.
const field = "state"

// watchFor is the duration after which the server closes a watch.
const watchFor = 5 * time.Minute

// configMapStore implements dcs.Store on a ConfigMap.
type configMapStore struct {
	*object.Store
	client *web.Client
	ended  context.CancelFunc
	object *configMap
}

// Open returns a store. It does not contact the API server.
func Open(cfg Config) (dcs.Store, error) {
	store, err := open(cfg)
	if err != nil {
		return nil, err
	}
	return store, nil
}

func open(cfg Config) (*configMapStore, error) {
	if cfg.Name == "" {
		return nil, fmt.Errorf("kubernetes: Name is required: %w", dcs.ErrInvalid)
	}
	link := exposure.Link{
		Service: "Kubernetes", Addresses: []string{cfg.Access.Server}, Login: cfg.Access.Token != nil || exposure.HasCertificate(cfg.Access.TLS),
	}
	cfg.Access.Token = recovery.KeepLast(cfg.Access.Token)
	client, err := cfg.Access.client()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	m := &configMap{client: client, cfg: cfg, ctx: ctx, path: "/api/v1/namespaces/" + url.PathEscape(cfg.Access.namespace()) + "/configmaps"}
	store, err := object.Open(object.Config{
		Object:   m,
		Name:     "ConfigMap " + cfg.Access.namespace() + "/" + cfg.Name,
		Exposure: link.Check(),
		Clock:    cfg.Clock,
	})
	if err != nil {
		cancel()
		return nil, err
	}
	return &configMapStore{store, client, cancel, m}, nil
}

// Close implements dcs.Store.
func (s *configMapStore) Close() error {
	s.ended()
	err := s.Store.Close()
	s.object.drop()
	s.client.Close()
	return err
}

// configMap implements object.Object. Its version is the resourceVersion, which increases.
type configMap struct {
	client *web.Client
	cfg    Config
	path   string
	ctx    context.Context // canceled when the store is closed

	mu     sync.Mutex // held by the Wait call that is reading the stream
	stream atomic.Pointer[stream]
	// expired is the last version from which the server could not start a watch. It is guarded by mu.
	expired object.Version
}

// stream is a watch that stays open across calls to Wait.
type stream struct {
	events *json.Decoder
	done   func()
}

// resource holds the ConfigMap fields that this package reads and writes.
type resource struct {
	APIVersion string            `json:"apiVersion,omitempty"`
	Kind       string            `json:"kind,omitempty"`
	Metadata   metadata          `json:"metadata"`
	Data       map[string]string `json:"data,omitempty"`
	Message    string            `json:"message,omitempty"` // set in a Status response
	Reason     string            `json:"reason,omitempty"`  // set in a Status response
	Code       int               `json:"code,omitempty"`    // set in a Status response
}

type metadata struct {
	Name            string            `json:"name,omitempty"`
	ResourceVersion string            `json:"resourceVersion,omitempty"`
	Labels          map[string]string `json:"labels,omitempty"`
}

func (r resource) found() (object.Version, []byte) {
	return object.Version(r.Metadata.ResourceVersion), []byte(r.Data[field])
}

// Read implements object.Object. A GET without a resource version is served by a quorum read from
// etcd, not from the API server's cache.
func (m *configMap) Read(ctx context.Context) (_ object.Version, _ []byte, err error) {
	defer m.client.Observe("read")(&err)
	answer, err := m.client.Do(ctx, m.cfg.Access.request(http.MethodGet, m.path+"/"+url.PathEscape(m.cfg.Name), "", nil))
	switch {
	case err != nil:
		return "", nil, err
	case isAbsent(answer):
		return "", nil, nil
	case answer.Status != http.StatusOK:
		return "", nil, refusal(answer)
	}
	var r resource
	if err := json.Unmarshal(answer.Body, &r); err != nil || r.Metadata.ResourceVersion == "" {
		return "", nil, answer.Unrecognized("a Kubernetes API server")
	}
	version, content := r.found()
	return version, content, nil
}

// Replace implements object.Object. It creates the ConfigMap, or patches it with a precondition on
// its version.
func (m *configMap) Replace(ctx context.Context, old object.Version, content []byte) (_ object.Version, err error) {
	defer m.client.Observe("write")(&err)
	method := http.MethodPatch
	path := m.path + "/" + url.PathEscape(m.cfg.Name)
	kind := "application/merge-patch+json"
	r := resource{Metadata: metadata{ResourceVersion: string(old)}, Data: map[string]string{field: string(content)}}
	if old == "" {
		method = http.MethodPost
		path = m.path
		kind = "application/json"
		r.APIVersion = "v1"
		r.Kind = "ConfigMap"
		r.Metadata = metadata{Name: m.cfg.Name, Labels: m.cfg.Labels}
	}
	body, err := json.Marshal(r)
	if err != nil {
		return "", fmt.Errorf("%w: %w", dcs.ErrInvalid, err)
	}
	answer, err := m.client.Do(ctx, m.cfg.Access.request(method, path, kind, body))
	switch {
	case err != nil:
		return "", err
	case answer.Status == http.StatusConflict, isAbsent(answer) && old != "":
		return "", fmt.Errorf("the ConfigMap was modified after version %s: %w", old, dcs.ErrConflict)
	case answer.Status != http.StatusOK && answer.Status != http.StatusCreated:
		return "", refusal(answer)
	}
	var written resource
	if err := json.Unmarshal(answer.Body, &written); err != nil || written.Metadata.ResourceVersion == "" {
		return "", answer.Unrecognized("a Kubernetes API server")
	}
	version, _ := written.found()
	return version, nil
}

// isAbsent reports whether the API server itself has answered that a named object does not exist.
func isAbsent(answer web.Answer) bool {
	var status struct {
		Reason  string   `json:"reason"`
		Details metadata `json:"details"`
	}
	if answer.Status != http.StatusNotFound || json.Unmarshal(answer.Body, &status) != nil {
		return false
	}
	return status.Reason == "NotFound" && status.Details.Name != ""
}

// refusal returns the error for a request that the API server rejected.
func refusal(answer web.Answer) error {
	var status resource
	answer.FromService = isAbsent(answer)
	if json.Unmarshal(answer.Body, &status) == nil && status.Message != "" {
		answer.Body = []byte(status.Message)
		answer.NothingDone = status.Reason == "TooManyRequests" // rate limits are checked before a request is processed
	}
	return answer.Refusal()
}

// Wait implements object.Waiter with a long-lived watch.
func (m *configMap) Wait(ctx context.Context, known object.Version) (object.Version, []byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer context.AfterFunc(ctx, m.drop)()
	for {
		watch := m.stream.Load()
		if watch == nil {
			var err error
			if watch, err = m.open(ctx, known); err != nil {
				return "", nil, err
			}
			m.stream.Store(watch)
		}
		var event struct {
			Type   string   `json:"type"`
			Object resource `json:"object"`
		}
		if err := watch.events.Decode(&event); err != nil || event.Type == "ERROR" {
			m.drop()
			switch {
			case ctx.Err() != nil:
				return "", nil, ctx.Err()
			case errors.Is(err, io.EOF): // the server closed the watch
				continue
			case event.Object.Code == http.StatusGone && known != m.expired: // the history since then has been compacted
				m.expired = known
				return m.Read(ctx)
			}
			return "", nil, fmt.Errorf("%w: watch: %w", dcs.ErrUnavailable, errors.Join(err, errorOf(event.Object.Message)))
		}
		if event.Type == "DELETED" {
			return "", nil, nil
		}
		if version, content := event.Object.found(); newer(version, known) {
			return version, content, nil
		}
	}
}

func errorOf(text string) error {
	if text == "" {
		return nil
	}
	return errors.New(text)
}

// newer reports whether the given version is newer than the known version. It filters out events
// that this client has already seen, such as its own writes.
func newer(version, known object.Version) bool {
	a, errA := strconv.ParseUint(string(version), 10, 64)
	b, errB := strconv.ParseUint(string(known), 10, 64)
	return errA != nil || errB != nil || a > b
}

// open starts a watch. The watch has its own context, because it outlives the call to Wait.
func (m *configMap) open(ctx context.Context, known object.Version) (*stream, error) {
	query := url.Values{
		"watch": {"1"}, "fieldSelector": {"metadata.name=" + m.cfg.Name}, "timeoutSeconds": {strconv.Itoa(int(watchFor.Seconds()))},
	}
	// An object keeps the version of its last write, however old. A watch without one starts with the current object.
	if known != "" && known != m.expired {
		query.Set("resourceVersion", string(known))
	}
	watching, cancel := context.WithCancel(m.ctx)
	stop := context.AfterFunc(ctx, cancel)
	request := m.cfg.Access.request(http.MethodGet, m.path+"?"+query.Encode(), "", nil)
	response, done, err := m.client.Open(watching, request) //nolint:bodyclose // closed by done
	if err != nil {
		cancel()
		return nil, err
	}
	stop()
	end := sync.OnceFunc(func() { cancel(); done() })
	if response.StatusCode != http.StatusOK {
		defer end()
		body, _ := io.ReadAll(io.LimitReader(response.Body, 4<<10))
		return nil, refusal(web.Answer{Status: response.StatusCode, Body: body})
	}
	return &stream{json.NewDecoder(response.Body), end}, nil
}

// drop closes the watch, if there is one.
func (m *configMap) drop() {
	if watch := m.stream.Swap(nil); watch != nil {
		watch.done()
	}
}

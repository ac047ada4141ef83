package etcd

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/outcome"
)

const (
	defaultDialTimeout = 2 * time.Second

	// Reconnect quickly after a server restart.
	minReconnectWait = 50 * time.Millisecond
	maxReconnectWait = time.Second

	// A dead peer is detected by a keepalive ping, or when sent data is not acknowledged within
	// pingTimeout. etcd rejects clients that ping more often than every five seconds.
	pingInterval = 10 * time.Second
	pingTimeout  = 3 * time.Second

	// defaultMaxRequestBytes and defaultMaxTxnOps match etcd's defaults.
	defaultMaxRequestBytes = 3 << 19
	defaultMaxTxnOps       = 128

	// maxOverhead is the gRPC message overhead that etcd allows on top of the request size.
	maxOverhead = 512 << 10
)

// Config configures a Store.
type Config struct {
	// Endpoints lists the members' client addresses, as URLs or host:port.
	Endpoints []string
	// PreferFirst makes the store return to the first endpoint when that member is healthy again. Set
	// it if the first member runs on the same host, so that the failure of another host affects no call.
	PreferFirst bool
	// TLS configures TLS. If it is nil, connections are unencrypted, except that https endpoints
	// are verified against the system CAs.
	TLS *tls.Config
	// CurrentRoots, if set, supplies the CA certificates for each new connection instead of
	// TLS.RootCAs. Existing connections are unaffected. It requires TLS and must be safe for
	// concurrent use.
	CurrentRoots func() (*x509.CertPool, error)
	// Username and Password are used if etcd authentication is enabled.
	Username, Password string
	// CurrentPassword, if set, supplies the password for each login instead of Password. It must be
	// safe for concurrent use. If it fails or the server rejects its result, the last accepted
	// password is tried, so a password can be changed on the client before the server. Sessions and
	// watches survive the change.
	CurrentPassword func() (string, error)
	// NoProxy makes the store connect directly, even if https_proxy is set in the environment.
	NoProxy bool
	// DialTimeout limits one connection attempt, not a whole call. The default is 2 s.
	DialTimeout time.Duration
	// MaxRequestBytes and MaxTxnOps must match the server options of the same names; zero selects
	// etcd's defaults. Larger transactions are rejected locally with dcs.ErrInvalid.
	MaxRequestBytes, MaxTxnOps int
	// Clock times the reconnection attempts of watches. The default is the real clock.
	Clock clock.Clock
	// Logger records when a watch disconnects and reconnects. If it is nil, logs are discarded.
	Logger *slog.Logger
}

// Store is a connection to an etcd cluster.
type Store struct {
	clock  clock.Clock
	logger *slog.Logger
	client *clientv3.Client
	login  *login
	route  *route
	rule   recovery.Rule
	dialer recovery.Dialer

	maxBytes, maxOps int
	exposure         error

	kv    pb.KVClient
	lease pb.LeaseClient
	watch pb.WatchClient

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	mu      sync.Mutex // guards the fields below and orders watches.Add before watches.Wait
	closed  bool
	streams map[*watch]context.CancelCauseFunc // cancels each watch's current stream
	watches sync.WaitGroup
}

var _ dcs.Store = (*Store)(nil)

// Open validates cfg and returns a Store. It does not connect, so connection and authentication
// errors are reported by the first call. The store outlives ctx. Configuration errors wrap
// dcs.ErrInvalid.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	if err := outcome.NotSent(ctx, "open", "etcd"); err != nil {
		return nil, err
	}
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Store{
		clock:    cfg.Clock,
		logger:   cfg.Logger,
		login:    &login{username: cfg.Username, password: cfg.CurrentPassword},
		maxBytes: cmp.Or(cfg.MaxRequestBytes, defaultMaxRequestBytes),
		maxOps:   cmp.Or(cfg.MaxTxnOps, defaultMaxTxnOps),
		streams:  map[*watch]context.CancelCauseFunc{},
	}
	s.exposure = exposure.Link{
		Service: "etcd", Addresses: cfg.Endpoints, TLS: cfg.TLS != nil, Login: cfg.Username != "" || exposure.HasCertificate(cfg.TLS),
	}.Check()
	if s.login.password == nil {
		s.login.password = func() (string, error) { return cfg.Password, nil }
	}
	if s.clock == nil {
		s.clock = clock.New()
	}
	if s.logger == nil {
		s.logger = slog.New(slog.DiscardHandler)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            slices.Clone(cfg.Endpoints),
		TLS:                  cfg.TLS,
		MaxUnaryRetries:      1, // a single attempt; zero would mean 100
		DialKeepAliveTime:    pingInterval,
		DialKeepAliveTimeout: pingTimeout,
		Logger:               zap.NewNop(),
		DialOptions:          cfg.dialOptions(s.maxBytes, &s.dialer),
	})
	if err != nil {
		return nil, fmt.Errorf("could not create etcd client for %s: %w: %w", strings.Join(cfg.Endpoints, ", "), dcs.ErrInvalid, err)
	}
	s.client = client
	s.route = &route{onSwitch: s.restartWatches, preferFirst: cfg.PreferFirst}
	conn := client.ActiveConnection()
	s.kv = pb.NewKVClient(conn)
	s.lease = pb.NewLeaseClient(conn)
	s.watch = pb.NewWatchClient(conn)
	s.login.auth = pb.NewAuthClient(conn)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

// Exposure supplies the result of [dcs.Exposure].
func (s *Store) Exposure() error { return s.exposure }

// isEndpoint reports whether text is a well-formed endpoint. etcd's client accepts any string and
// then blocks.
func isEndpoint(text string) bool {
	if !strings.Contains(text, "://") {
		host, port, err := net.SplitHostPort(text)
		return err == nil && host != "" && port != ""
	}
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	if u.Scheme == "http" || u.Scheme == "https" {
		return u.Hostname() != ""
	}
	return strings.HasPrefix(u.Scheme, "unix")
}

func (c Config) validate() error {
	if len(c.Endpoints) == 0 {
		return fmt.Errorf("etcd requires at least one endpoint: %w", dcs.ErrInvalid)
	}
	if c.DialTimeout < 0 {
		return fmt.Errorf("dial timeout must not be negative, got %s: %w", c.DialTimeout, dcs.ErrInvalid)
	}
	if c.MaxRequestBytes < 0 || c.MaxTxnOps < 0 {
		return fmt.Errorf("request limits must not be negative, got %d bytes and %d operations: %w", c.MaxRequestBytes, c.MaxTxnOps, dcs.ErrInvalid)
	}
	if c.CurrentRoots != nil && c.TLS == nil {
		return fmt.Errorf("CA certificates are configured, but TLS is not: %w", dcs.ErrInvalid)
	}
	if (c.Username == "") != (c.Password == "" && c.CurrentPassword == nil) {
		return fmt.Errorf("etcd user name and password must be set together: %w", dcs.ErrInvalid)
	}
	secure := strings.HasPrefix(c.Endpoints[0], "https://")
	for _, endpoint := range c.Endpoints {
		if !isEndpoint(endpoint) {
			return fmt.Errorf("invalid etcd endpoint %q: expected http://HOST:PORT, https://HOST:PORT or HOST:PORT: %w", endpoint, dcs.ErrInvalid)
		}
		// etcd's client applies the first endpoint's scheme to all endpoints, and silently ignores
		// the TLS configuration for http.
		if strings.HasPrefix(endpoint, "https://") != secure {
			return fmt.Errorf("endpoints %s and %s mix https and plain connections; use https for all or none: %w", c.Endpoints[0], endpoint, dcs.ErrInvalid)
		}
		if c.TLS != nil && strings.HasPrefix(endpoint, "http://") {
			return fmt.Errorf("endpoint %s would ignore the configured TLS settings; use https: %w", endpoint, dcs.ErrInvalid)
		}
	}
	return nil
}

// window is the HTTP/2 flow control window in bytes.
const window = 1 << 20

func (c Config) dialOptions(maxBytes int, dialer *recovery.Dialer) []grpc.DialOption {
	options := []grpc.DialOption{
		grpc.WithDisableRetry(),
		// Ignore the service config from etcd's client, which would select that client's balancer.
		grpc.WithDisableServiceConfig(),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithStatsHandler(sentObserver{}),
		// A fixed window disables gRPC's bandwidth estimation, whose pings and replies would cause
		// extra wakeups for received messages.
		grpc.WithInitialWindowSize(window),
		grpc.WithInitialConnWindowSize(window),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay:  minReconnectWait,
				Multiplier: 1.6,
				Jitter:     0.2,
				MaxDelay:   maxReconnectWait,
			},
			MinConnectTimeout: cmp.Or(c.DialTimeout, defaultDialTimeout),
		}),
		grpc.WithDefaultCallOptions(
			grpc.WaitForReady(true),
			grpc.MaxCallSendMsgSize(maxBytes+maxOverhead),
			grpc.MaxCallRecvMsgSize(math.MaxInt32),
		),
	}
	if c.connectsDirectly() {
		options = append(options, grpc.WithContextDialer(dialer.Dial))
	}
	if c.NoProxy {
		options = append(options, grpc.WithNoProxy())
	}
	if c.CurrentRoots != nil {
		options = append(options, grpc.WithTransportCredentials(newFreshRoots(c.TLS, recovery.KeepLast(c.CurrentRoots))))
	}
	return options
}

// Get implements dcs.Store.
func (s *Store) Get(ctx context.Context, key string) (dcs.KV, error) {
	if err := dcs.ValidateKey(key); err != nil {
		return dcs.KV{}, err
	}
	var response *pb.RangeResponse
	err := s.do(ctx, call{name: "get", object: key, read: true}, func(ctx context.Context) (err error) {
		response, err = s.kv.Range(ctx, &pb.RangeRequest{Key: []byte(key)})
		return err
	})
	if err != nil {
		return dcs.KV{}, err
	}
	if len(response.Kvs) == 0 {
		return dcs.KV{}, fmt.Errorf("get %s: %w", key, dcs.ErrNotFound)
	}
	return fromEtcd(response.Kvs[0]), nil
}

// List implements dcs.Store. On etcd the result is a snapshot, but callers must not rely on that.
func (s *Store) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	kvs, _, err := s.list(ctx, prefix)
	return kvs, err
}

// list is like List, but also returns the store revision of the snapshot.
func (s *Store) list(ctx context.Context, prefix string) ([]dcs.KV, int64, error) {
	if err := dcs.ValidatePrefix(prefix); err != nil {
		return nil, 0, err
	}
	var response *pb.RangeResponse
	err := s.do(ctx, call{name: "list", object: prefix, read: true}, func(ctx context.Context) (err error) {
		response, err = s.kv.Range(ctx, &pb.RangeRequest{
			Key:        []byte(prefix),
			RangeEnd:   []byte(clientv3.GetPrefixRangeEnd(prefix)),
			SortTarget: pb.RangeRequest_KEY,
			SortOrder:  pb.RangeRequest_ASCEND,
		})
		return err
	})
	if err != nil {
		return nil, 0, err
	}
	var kvs []dcs.KV
	for _, kv := range response.Kvs {
		kvs = append(kvs, fromEtcd(kv))
	}
	return kvs, response.Header.Revision, nil
}

func fromEtcd(kv *mvccpb.KeyValue) dcs.KV {
	return dcs.KV{
		Key:      string(kv.Key),
		Value:    kv.Value,
		Revision: dcs.Revision(kv.ModRevision),    //nolint:gosec // etcd revisions are positive.
		Created:  dcs.Revision(kv.CreateRevision), //nolint:gosec // etcd revisions are positive.
		Session:  sessionID(kv.Lease),
	}
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if err := txn.Validate(); err != nil {
		return 0, err
	}
	request, err := toEtcd(txn)
	if err != nil {
		return 0, err
	}
	var response *pb.TxnResponse
	keys := outcome.Keys(txn)
	if err := s.checkLimits(keys, txn, request); err != nil {
		return 0, err
	}
	limits := func() string {
		return fmt.Sprintf("the request had %d bytes of keys and values in %d operations and %d conditions, and the client's limits are %d bytes and %d operations or conditions; "+
			"set these limits to match the servers", size(txn), len(request.Success), len(request.Compare), s.maxBytes, s.maxOps)
	}
	err = s.do(ctx, call{name: "commit", object: keys, limits: limits}, func(ctx context.Context) (err error) {
		response, err = s.kv.Txn(ctx, request)
		return err
	})
	if err != nil {
		return 0, err
	}
	if !response.Succeeded {
		return 0, fmt.Errorf("commit %s: %w", keys, dcs.ErrConflict)
	}
	if !slices.ContainsFunc(txn.Then, func(op dcs.Op) bool { return !op.Delete }) {
		return 0, nil
	}
	return dcs.Revision(response.Header.Revision), nil //nolint:gosec // etcd revisions are positive.
}

// checkLimits rejects transactions that exceed the servers' size limits.
func (s *Store) checkLimits(keys string, txn dcs.Txn, request *pb.TxnRequest) error {
	if n := max(len(request.Compare), len(request.Success)); n > s.maxOps {
		return fmt.Errorf("transaction on %s has %d operations or conditions, exceeding the limit of %d (etcd's max-txn-ops): %w", keys, n, s.maxOps, dcs.ErrInvalid)
	}
	if n := size(txn); n > s.maxBytes {
		return fmt.Errorf("transaction on %s has %d bytes of keys and values, exceeding the limit of %d (etcd's max-request-bytes): %w", keys, n, s.maxBytes, dcs.ErrInvalid)
	}
	return nil
}

// size returns the total length of a transaction's keys and values.
func size(txn dcs.Txn) int {
	bytes := 0
	for _, g := range txn.If {
		bytes += len(g.Key)
	}
	for _, op := range txn.Then {
		bytes += len(op.Key) + len(op.Value)
	}
	return bytes
}

// toEtcd converts a validated transaction.
func toEtcd(txn dcs.Txn) (*pb.TxnRequest, error) {
	request := &pb.TxnRequest{}
	for _, g := range txn.If {
		compares, err := compare(g)
		if err != nil {
			return nil, err
		}
		request.Compare = append(request.Compare, compares...)
	}
	for _, op := range txn.Then {
		if op.Delete {
			request.Success = append(request.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{
				RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(op.Key)},
			}})
			continue
		}
		lease, err := leaseID(op.Session)
		if err != nil {
			return nil, fmt.Errorf("commit %s: %w", op.Key, err)
		}
		request.Success = append(request.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{
			RequestPut: &pb.PutRequest{Key: []byte(op.Key), Value: op.Value, Lease: lease},
		}})
	}
	if len(txn.Then) == 0 {
		// etcd treats a transaction without operations as serializable (see IsTxnSerializable in
		// the server), so a lagging member could compare stale data. Adding a linearizable read
		// makes the comparison linearizable too.
		request.Success = []*pb.RequestOp{linearizableRead(txn.If[0].Key)}
		request.Failure = request.Success
	}
	return request, nil
}

func linearizableRead(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{
		RequestRange: &pb.RangeRequest{Key: []byte(key), CountOnly: true},
	}}
}

func compare(g dcs.Guard) ([]*pb.Compare, error) {
	if g.Revision > math.MaxInt64 || g.Created > math.MaxInt64 {
		return nil, fmt.Errorf("guard on %s has a revision beyond etcd's maximum: %w", g.Key, dcs.ErrInvalid)
	}
	created := func(revision dcs.Revision) *pb.Compare {
		return &pb.Compare{
			Key: []byte(g.Key), Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL,
			TargetUnion: &pb.Compare_CreateRevision{CreateRevision: int64(revision)}, //nolint:gosec // Checked above.
		}
	}
	if g.Absent {
		return []*pb.Compare{created(0)}, nil
	}
	var compares []*pb.Compare
	if g.Created != 0 {
		compares = append(compares, created(g.Created))
	}
	if g.Revision != 0 {
		compares = append(compares, &pb.Compare{
			Key: []byte(g.Key), Target: pb.Compare_MOD, Result: pb.Compare_EQUAL,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: int64(g.Revision)},
		})
	}
	return compares, nil
}

// Close implements dcs.Store. It cancels calls in progress and waits for the watches to stop.
func (s *Store) Close() error {
	s.mu.Lock()
	first := !s.closed
	s.closed = true
	s.mu.Unlock()
	s.cancel()
	s.watches.Wait()
	if !first {
		return nil
	}
	if err := s.client.Close(); err != nil && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("close etcd connection: %w", err)
	}
	return nil
}

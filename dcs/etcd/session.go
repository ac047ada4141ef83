package etcd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
)

// session implements dcs.Session with an etcd lease.
type session struct {
	store *Store
	id    int64
	ttl   time.Duration
}

var (
	_ dcs.Session = (*session)(nil)
	_ dcs.Prover  = (*session)(nil)
)

// maxTTL is the longest TTL that etcd grants.
const maxTTL = 9_000_000_000 * time.Second

// NewSession implements dcs.Store. etcd grants whole seconds, with a minimum of 1.5 election
// timeouts (2 s by default). The session reports the granted TTL, which is at least ttl.
func (s *Store) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	if ttl <= 0 {
		return nil, fmt.Errorf("session ttl must be positive, got %s: %w", ttl, dcs.ErrInvalid)
	}
	if ttl > maxTTL {
		return nil, fmt.Errorf("session ttl %s exceeds the maximum of %s: %w", ttl, maxTTL, dcs.ErrInvalid)
	}
	seconds := int64(ttl / time.Second)
	if ttl%time.Second > 0 {
		seconds++
	}
	var response *pb.LeaseGrantResponse
	err := s.do(ctx, call{name: "create session with ttl", object: ttl.String()}, func(ctx context.Context) (err error) {
		response, err = s.lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: seconds})
		return err
	})
	if err != nil {
		return nil, err
	}
	return &session{store: s, id: response.ID, ttl: time.Duration(response.TTL) * time.Second}, nil
}

func (s *session) ID() dcs.SessionID  { return sessionID(s.id) }
func (s *session) TTL() time.Duration { return s.ttl }

// Renew implements dcs.Session.
func (s *session) Renew(ctx context.Context) error { return s.RenewIf(ctx, nil) }

// RenewIf implements dcs.Prover. Before etcd 3.4.31 and 3.5.13, a keep-alive alone proves nothing:
// a paused leader answers it on resuming, before it learns of the new leader, which may expire the
// session at any time. The keep-alive is therefore followed by a linearizable read that checks the
// guards. If that read sees the same Raft term, the member that renewed the lease was still the
// leader.
func (s *session) RenewIf(ctx context.Context, guards []dcs.Guard) error {
	c := call{name: "renew session", object: string(s.ID())}
	request, err := s.store.proofOf(guards)
	if err != nil {
		return fmt.Errorf("%s %s: %w", c.name, c.object, err)
	}
	renewed, err := s.keepAlive(ctx, c)
	if err != nil {
		return err
	}
	if renewed.TTL <= 0 {
		return fmt.Errorf("%s %s: %w", c.name, c.object, dcs.ErrSessionLost)
	}
	seen, err := s.prove(ctx, c, request)
	if err != nil {
		return err
	}
	before := renewed.GetHeader().GetRaftTerm()
	after := seen.term
	switch {
	case before != after:
		return fmt.Errorf("%s %s: the etcd leader changed during the renewal (term %d to %d): %w", c.name, c.object, before, after, dcs.ErrUnavailable)
	case !seen.holds:
		return fmt.Errorf("%s %s: %w", c.name, c.object, dcs.ErrConflict)
	}
	return nil
}

// proof is the result of the linearizable read after a keep-alive.
type proof struct {
	term  uint64 // Raft term that the read observed
	holds bool   // all guards hold
}

// proofOf returns the transaction that checks guards, or nil if there are none.
func (s *Store) proofOf(guards []dcs.Guard) (*pb.TxnRequest, error) {
	if len(guards) == 0 {
		return nil, nil //nolint:nilnil // documented above
	}
	txn := dcs.Txn{If: guards}
	if err := txn.Validate(); err != nil {
		return nil, err
	}
	request, err := toEtcd(txn)
	if err != nil {
		return nil, err
	}
	return request, s.checkLimits(outcome.Keys(txn), txn, request)
}

// prove performs the linearizable read that follows a keep-alive. The request argument is the
// transaction that checks the guards. If it is nil, there are no guards, and prove reads an
// arbitrary key instead.
func (s *session) prove(ctx context.Context, c call, request *pb.TxnRequest) (p proof, err error) {
	if request == nil {
		return s.readAnything(ctx, c)
	}
	delivered := s.store.compareWatches(request)
	asked := s.store.clock.Now()
	err = s.store.do(ctx, c, func(ctx context.Context) error {
		response, err := s.store.kv.Txn(ctx, request)
		if isDenied(err) && len(delivered) > 0 { // the user may have lost access to the watched keys but not to the locks
			request.Success = request.Success[:1]
			delivered = nil
			response, err = s.store.kv.Txn(ctx, request)
		}
		p = proof{term: response.GetHeader().GetRaftTerm(), holds: response.GetSucceeded()}
		if err == nil {
			confirm(delivered, response, asked)
		}
		return err
	})
	return p, err
}

func isDenied(err error) bool {
	return err != nil && rpctypes.ErrorDesc(err) == rpctypes.ErrorDesc(rpctypes.ErrGRPCPermissionDenied)
}

// readAnything performs a linearizable read of the key "/". This works even if the user may not
// read that key, because etcd denies the read only after the linearizability check. The error
// carries no Raft term, so in that case a second keep-alive supplies the term.
func (s *session) readAnything(ctx context.Context, c call) (proof, error) {
	var term uint64
	denied := false
	err := s.store.do(ctx, c, func(ctx context.Context) error {
		response, err := s.store.kv.Range(ctx, &pb.RangeRequest{Key: []byte("/"), KeysOnly: true})
		term = response.GetHeader().GetRaftTerm()
		denied = isDenied(err)
		if denied {
			return nil
		}
		return err
	})
	if err != nil || !denied {
		return proof{term: term, holds: true}, err
	}
	again, err := s.keepAlive(ctx, c)
	return proof{term: again.GetHeader().GetRaftTerm(), holds: true}, err
}

// keepAlive sends one renewal.
func (s *session) keepAlive(ctx context.Context, c call) (response *pb.LeaseKeepAliveResponse, err error) {
	c.step = "keep-alive"
	err = s.store.do(ctx, c, func(ctx context.Context) error {
		response, err = s.keepAliveOnce(ctx)
		return err
	})
	return response, err
}

// keepAliveOnce sends one renewal on a dedicated stream and returns the response. Its TTL is the
// lease's new lifetime in seconds, or zero if the lease does not exist.
func (s *session) keepAliveOnce(ctx context.Context) (*pb.LeaseKeepAliveResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // closes the stream
	stream, err := s.store.lease.LeaseKeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	// If Send returns EOF, Recv reports the actual error.
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: s.id}); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return stream.Recv()
}

// Close implements dcs.Session.
func (s *session) Close(ctx context.Context) error {
	err := s.store.do(ctx, call{name: "close session", object: string(s.ID())}, func(ctx context.Context) error {
		_, err := s.store.lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: s.id})
		return err
	})
	if errors.Is(err, dcs.ErrSessionLost) {
		return nil
	}
	return err
}

// sessionID formats a lease ID in hexadecimal, as etcdctl does.
func sessionID(lease int64) dcs.SessionID {
	if lease == 0 {
		return ""
	}
	return dcs.SessionID(strconv.FormatInt(lease, 16))
}

// leaseID is the inverse of sessionID. It rejects IDs that etcd cannot have granted, including "0",
// which would mean no lease.
func leaseID(id dcs.SessionID) (int64, error) {
	if id == "" {
		return 0, nil
	}
	lease, err := strconv.ParseInt(string(id), 16, 64)
	if err != nil || lease <= 0 {
		return 0, fmt.Errorf("%q is not an etcd session ID: %w", id, dcs.ErrInvalid)
	}
	return lease, nil
}

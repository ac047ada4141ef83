package metrics

import (
	"context"
	"errors"
	"time"

	"github.com/pghad/pghad/dcs"
)

// Values of the operation label.
const (
	opGet    = "get"
	opList   = "list"
	opCommit = "commit"
	opOpen   = "open_session"
	opRenew  = "renew_session"
	opClose  = "close_session"
)

var operations = []string{opGet, opList, opCommit, opOpen, opRenew, opClose}

// request records a completed store request.
func (c *counts) request(ctx context.Context, operation string, sent time.Time, err error) {
	if ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return // the node canceled the request
	}
	c.storeSeconds.WithLabelValues(operation).Observe(c.clock.Since(sent).Seconds())
	for _, answer := range []error{nil, dcs.ErrNotFound, dcs.ErrConflict, dcs.ErrClosed} {
		if errors.Is(err, answer) {
			return
		}
	}
	c.storeErrors.WithLabelValues(operation).Inc()
}

// measuredStore measures a node's store requests. Watch and Close are passed through unmeasured.
type measuredStore struct {
	dcs.Store

	counts *counts
}

// Exposure keeps an unprotected store from passing as protected; see dcs.Exposure.
func (s measuredStore) Exposure() error { return dcs.Exposure(s.Store) }

func (s measuredStore) Get(ctx context.Context, key string) (dcs.KV, error) {
	sent := s.counts.clock.Now()
	kv, err := s.Store.Get(ctx, key)
	s.counts.request(ctx, opGet, sent, err)
	return kv, err
}

func (s measuredStore) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	sent := s.counts.clock.Now()
	kvs, err := s.Store.List(ctx, prefix)
	s.counts.request(ctx, opList, sent, err)
	return kvs, err
}

func (s measuredStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	sent := s.counts.clock.Now()
	revision, err := s.Store.Commit(ctx, txn)
	s.counts.request(ctx, opCommit, sent, err)
	return revision, err
}

func (s measuredStore) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	sent := s.counts.clock.Now()
	session, err := s.Store.NewSession(ctx, ttl)
	s.counts.request(ctx, opOpen, sent, err)
	if err != nil {
		return nil, err
	}
	measured := measuredSession{session, s.counts}
	if prover, proves := session.(dcs.Prover); proves {
		return measuredProver{measured, prover}, nil
	}
	return measured, nil
}

type measuredSession struct {
	dcs.Session

	counts *counts
}

func (s measuredSession) Renew(ctx context.Context) error {
	sent := s.counts.clock.Now()
	err := s.Session.Renew(ctx)
	s.counts.request(ctx, opRenew, sent, err)
	return err
}

func (s measuredSession) Close(ctx context.Context) error {
	sent := s.counts.clock.Now()
	err := s.Session.Close(ctx)
	s.counts.request(ctx, opClose, sent, err)
	return err
}

// measuredProver is a measuredSession that also implements dcs.Prover.
type measuredProver struct {
	measuredSession

	prover dcs.Prover
}

func (s measuredProver) RenewIf(ctx context.Context, guards []dcs.Guard) error {
	sent := s.counts.clock.Now()
	err := s.prover.RenewIf(ctx, guards)
	s.counts.request(ctx, opRenew, sent, err)
	return err
}

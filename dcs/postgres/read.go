package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/dcs"
)

// readRequest reads one key, or all keys with a prefix.
type readRequest struct {
	key      string
	isPrefix bool

	found []dcs.KV // sorted by key
}

// Get implements [dcs.Store].
func (s *Store) Get(ctx context.Context, key string) (dcs.KV, error) {
	if err := dcs.ValidateKey(key); err != nil {
		return dcs.KV{}, err
	}
	found, err := s.read(ctx, call{op: "get", object: key}, readRequest{key: key})
	if err != nil {
		return dcs.KV{}, err
	}
	if len(found) == 0 {
		return dcs.KV{}, fmt.Errorf("get %s: %w", key, dcs.ErrNotFound)
	}
	return found[0], nil
}

// List implements [dcs.Store].
func (s *Store) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	if err := dcs.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	return s.read(ctx, call{op: "list", object: prefix}, readRequest{key: prefix, isPrefix: true})
}

// read runs a read request.
//
// A commit that is interrupted while it waits for a synchronous standby becomes visible on the
// primary although a failover can still lose it. A Locker that read its own key after such a commit
// would grant a lease. Therefore, before read returns an unacknowledged key of one of this store's
// sessions, it commits an empty write, which is replicated after everything that was read.
func (s *Store) read(ctx context.Context, c call, template readRequest) ([]dcs.KV, error) {
	for {
		r := template
		if err := s.reads.do(ctx, c, &r); err != nil {
			return nil, err
		}
		var barrier dcs.Txn
		unconfirmed := s.owned.unconfirmed(r.found)
		for _, kv := range unconfirmed {
			barrier.If = append(barrier.If, dcs.At(kv.Key, kv.Revision))
		}
		if len(unconfirmed) == 0 {
			return r.found, nil
		}
		switch _, err := s.write(ctx, c, barrier); {
		case err == nil:
			s.owned.confirm(unconfirmed)
			return r.found, nil
		case errors.Is(err, dcs.ErrAmbiguous): // a read has no unknown outcome
			return nil, s.callError(ctx, c, fmt.Errorf("%w: could not confirm that the last write was replicated", dcs.ErrUnavailable))
		case !errors.Is(err, dcs.ErrConflict):
			return nil, err
		}
	}
}

// sendReads runs all requests in one query.
func (s *Store) sendReads(ctx context.Context, conn *pgx.Conn, requests []*readRequest, _ func()) error {
	first := make([]string, len(requests))
	last := make([]string, len(requests))
	isUTF8 := conn.PgConn().ParameterStatus("server_encoding") == "UTF8"
	for i, r := range requests {
		first[i] = r.key
		last[i] = r.key
		r.found = nil
		if r.isPrefix {
			last[i] = prefixEnd(r.key, isUTF8)
		}
	}
	rows, err := conn.Query(ctx, s.sql.read, s.replanMode, first, last)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var (
			standby bool
			n       int
			kv      dcs.KV
		)
		err := rows.Scan(&standby, &n, &kv.Key, &kv.Value,
			(*uint64)(&kv.Revision), (*uint64)(&kv.Created), (*string)(&kv.Session))
		switch {
		case err != nil:
			return err
		case standby:
			return errStandby
		case n > 0:
			requests[n-1].found = append(requests[n-1].found, kv)
		}
	}
	for _, r := range requests {
		slices.SortFunc(r.found, func(a, b dcs.KV) int { return strings.Compare(a.Key, b.Key) })
	}
	return rows.Err()
}

// prefixEnd returns an upper bound, in byte order, for the keys that start with prefix.
func prefixEnd(prefix string, isUTF8 bool) string {
	if isUTF8 {
		return prefix + string(utf8.MaxRune) // not printable, so no key contains it
	}
	// Only ASCII characters have the same order in all server encodings. A valid prefix starts with
	// a slash, so it has at least one.
	i := strings.LastIndexFunc(prefix, func(r rune) bool { return r < utf8.RuneSelf })
	return prefix[:i] + string(rune(prefix[i]+1))
}

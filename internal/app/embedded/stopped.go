package embedded

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/pghad/pghad/internal/app/config"
)

// Probe connects to the peer port of every member, and returns the results by node name. It does
// not need a majority. A member that refuses the connection is stopped, and so is its agent. A
// member that could not be reached is missing from the result.
func Probe(ctx context.Context, cfg *config.Config) (running map[string]bool) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	running = map[string]bool{}
	var (
		mu     sync.Mutex
		probes sync.WaitGroup
	)
	for node, address := range Current(cfg).DCS.Embedded.Members {
		probes.Go(func() {
			peer, err := url.Parse(address)
			if err != nil {
				return
			}
			conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", peer.Host)
			if err == nil {
				_ = conn.Close() // nothing was sent
			}
			if err == nil || errors.Is(err, syscall.ECONNREFUSED) {
				mu.Lock()
				defer mu.Unlock()
				running[node] = err == nil
			}
		})
	}
	probes.Wait()
	return running
}

// ReadStopped returns the value of a key in the database of this node's member, which must be
// stopped. The value may be outdated. It is nil if the key or the database does not exist.
func ReadStopped(cfg *config.Config, key string) (value []byte, err error) {
	path := filepath.Join(cfg.DCS.Embedded.DataDir, "member", "snap", "db")
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: requestTimeout})
	if err != nil {
		return nil, fmt.Errorf("could not open %s: %w", path, err)
	}
	defer db.Close() //nolint:errcheck // read only
	err = db.View(func(tx *bbolt.Tx) error {
		revisions := tx.Bucket([]byte("key")) // ordered by revision; a deletion has no value
		if revisions == nil {
			return nil
		}
		cursor := revisions.Cursor()
		for revision, data := cursor.Last(); revision != nil; revision, data = cursor.Prev() {
			var kv mvccpb.KeyValue
			if err := proto.Unmarshal(data, &kv); err != nil {
				return err
			}
			if string(kv.GetKey()) == key {
				value = kv.GetValue()
				break
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("could not read %s: %w", path, err)
	}
	return value, nil
}

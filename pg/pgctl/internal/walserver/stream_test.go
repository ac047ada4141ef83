package walserver

import (
	"io"
	"log/slog"
	"net"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/waltest"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

const (
	segment = 2 * chunkSize
	page    = 8 << 10
	start   = 4 * segment
)

// newStore returns a store with the log's WAL from the given segment.
func newStore(t *testing.T, log *waltest.Log, from pg.LSN) *walstore.Store {
	store, err := walstore.Create(host.User{}, t.TempDir(), walstore.Origin{SegmentSize: segment, PageSize: page}, from, func() uint64 { return 0 })
	require.NoError(t, err)
	require.NoError(t, store.Append(1, from, log.Bytes(from, log.End())))
	require.NoError(t, store.Close())
	return store
}

// receive streams from a position until the end of the store or an error.
func receive(t *testing.T, store *walstore.Store, from pg.LSN) (received []byte, _ error) {
	near, far := net.Pipe()
	c := &session{Server: &Server{Store: store, Logger: slog.New(slog.DiscardHandler)}}
	c.use(far)
	ended := make(chan error)
	go func() {
		err := c.startReplication(from.String(), "")
		_ = far.Close()
		ended <- err
	}()
	for frontend := pgproto3.NewFrontend(near, io.Discard); from+pg.LSN(len(received)) < store.Snapshot().End; {
		message, err := frontend.Receive()
		if err != nil {
			return received, <-ended
		}
		if copied, ok := message.(*pgproto3.CopyData); ok {
			_, data, _ := client.ParseWALData(copied)
			received = append(received, data...)
		}
	}
	require.NoError(t, near.Close())
	require.Error(t, <-ended, "the connection was closed")
	return received, nil
}

func newLog() *waltest.Log {
	log := &waltest.Log{Geometry: wal.Geometry{Segment: segment, Page: page}, Start: start, Timeline: 1}
	log.Add(100)
	return log
}

func TestStreamFromSegmentWithoutRecordStart(t *testing.T) {
	t.Parallel()
	long, followed, split := newLog(), newLog(), newLog()
	long.Add(3 * segment)
	followed.Add(3 * segment)
	followed.Add(100)
	split.Add(int(start + segment - split.End() - (segment/page-1)*24 - 8))
	require.EqualValues(t, start+2*segment, split.Switch().End, "the switch record spans two segments")
	for name, test := range map[string]struct {
		log    *waltest.Log
		oldest pg.LSN
	}{
		"last record":            {long, start},
		"start of record absent": {followed, start + segment},
		"switch record":          {split, start},
	} {
		store := newStore(t, test.log, test.oldest)
		for from := test.oldest; from < test.log.End(); from += segment {
			received, err := receive(t, store, from)
			require.NoError(t, err, name)
			require.Equal(t, test.log.Bytes(from, test.log.End()), received, name)
		}
	}
}

func TestDamagedRestOfRecordIsNotSent(t *testing.T) {
	t.Parallel()
	log := newLog()
	long := log.Add(2 * segment)
	log.Add(100)
	store := newStore(t, log, start)
	damage(t, store.Snapshot().Files.Path(long.End), 100)
	received, err := receive(t, store, start+2*segment)
	var failure *protocolError
	require.ErrorAs(t, err, &failure)
	require.Equal(t, dataCorrupted, failure.code)
	require.Empty(t, received)
}

func damage(t *testing.T, path string, offset int) {
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	data[offset] ^= 1
	require.NoError(t, os.WriteFile(path, data, 0o600))
}

package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/timectx"
)

// WALApplication is the application_name of a WALLoad's sessions.
const WALApplication = "pghad_wal_load"

const (
	walTable    = "pghad_wal_load"
	walDDLTable = "pghad_wal_load_ddl"

	// subtransactions exceeds the 64 subtransaction IDs that a backend can cache.
	subtransactions = 100
)

// ErrLost is returned by WALLoad.Verify if an acknowledged transaction is missing.
var ErrLost = errors.New("acknowledged transactions are missing")

// WALLoad writes the kinds of WAL that single-row inserts never produce, and remembers which of its
// transactions were acknowledged. Each operation opens its own session on the given server. The
// zero value is ready for use, and is safe for concurrent use.
//
// The role must be able to create tables, and the server needs max_prepared_transactions.
type WALLoad struct {
	mu           sync.Mutex // guards the following fields
	last         int
	acknowledged map[int]bool
}

// walSession is a session of a WALLoad.
type walSession struct {
	conn   *pgconn.PgConn
	warned bool
}

func openWALSession(ctx context.Context, server *pgconn.Config) (s *walSession, err error) {
	s = &walSession{}
	config := server.Copy()
	config.RuntimeParams["application_name"] = WALApplication
	config.OnNotice = func(_ *pgconn.PgConn, notice *pgconn.Notice) {
		s.warned = s.warned || notice.SeverityUnlocalized == "WARNING"
	}
	s.conn, err = pgconn.ConnectConfig(ctx, config)
	return s, err
}

// exec runs statements and returns the first column of their results. A warning is an error,
// because it may mean that a commit has stopped waiting for the standbys.
func (s *walSession) exec(ctx context.Context, sql string) (column []string, err error) {
	results, err := s.conn.Exec(ctx, sql).ReadAll()
	if err == nil && s.warned {
		err = errors.New("the server warned that the commit may not have been replicated")
	}
	for _, result := range results {
		for _, row := range result.Rows {
			column = append(column, string(row[0]))
		}
	}
	return column, err
}

func (s *walSession) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.conn.Close(ctx) // the connection may be broken
}

func execOnce(ctx context.Context, server *pgconn.Config, sql string) ([]string, error) {
	s, err := openWALSession(ctx, server)
	if err != nil {
		return nil, err
	}
	defer s.close()
	return s.exec(ctx, sql)
}

// CreateTables creates the load's tables unless they exist.
func (*WALLoad) CreateTables(ctx context.Context, server *pgconn.Config) error {
	_, err := execOnce(ctx, server, `CREATE TABLE IF NOT EXISTS `+walTable+` (id int); CREATE TABLE IF NOT EXISTS `+walDDLTable+` (id int)`)
	return err
}

// DropTables drops the load's tables.
func (*WALLoad) DropTables(ctx context.Context, server *pgconn.Config) error {
	_, err := execOnce(ctx, server, `DROP TABLE `+walTable+`, `+walDDLTable)
	return err
}

// newRow returns a new ID and the statement that inserts it.
func (l *WALLoad) newRow() (id int, insert string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	return l.last, fmt.Sprintf("INSERT INTO %s VALUES (%d);", walTable, l.last)
}

// record marks a row as acknowledged if err is nil, and returns err.
func (l *WALLoad) record(id int, err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.acknowledged == nil {
		l.acknowledged = map[int]bool{}
	}
	if err == nil {
		l.acknowledged[id] = true
	}
	return err
}

// commit runs statements in a transaction that also inserts a row.
func (l *WALLoad) commit(ctx context.Context, server *pgconn.Config, sql string) error {
	id, insert := l.newRow()
	_, err := execOnce(ctx, server, insert+sql)
	return l.record(id, err)
}

// Commit commits one row.
func (l *WALLoad) Commit(ctx context.Context, server *pgconn.Config) error {
	return l.commit(ctx, server, "")
}

// LargeRecord commits a transaction that contains one WAL record of at least the given size.
func (l *WALLoad) LargeRecord(ctx context.Context, server *pgconn.Config, size int) error {
	return l.commit(ctx, server, fmt.Sprintf("SELECT pg_logical_emit_message(true, 'load', repeat('0123456789abcdef', %d))", size/16+1))
}

// DDL commits a transaction that takes an exclusive lock, which the standbys must replay, and
// replaces a table's file.
func (l *WALLoad) DDL(ctx context.Context, server *pgconn.Config) error {
	return l.commit(ctx, server, "TRUNCATE "+walDDLTable+"; INSERT INTO "+walDDLTable+" VALUES (1)")
}

// Prepare prepares a transaction and leaves it for CommitPrepared. An acknowledged PREPARE is as
// durable as a commit, so Verify requires its row.
func (l *WALLoad) Prepare(ctx context.Context, server *pgconn.Config) error {
	id, insert := l.newRow()
	_, err := execOnce(ctx, server, fmt.Sprintf("BEGIN; %s PREPARE TRANSACTION '%s_%d'", insert, walTable, id))
	return l.record(id, err)
}

// CommitPrepared commits the load's prepared transactions, including those of former primaries.
func (*WALLoad) CommitPrepared(ctx context.Context, server *pgconn.Config) error {
	s, err := openWALSession(ctx, server)
	if err != nil {
		return err
	}
	defer s.close()
	names, err := s.exec(ctx, "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND starts_with(gid, '"+walTable+"')")
	for _, name := range names {
		if err == nil {
			_, err = s.exec(ctx, "COMMIT PREPARED '"+name+"'")
		}
	}
	return err
}

// OpenTransaction is a transaction whose subtransactions have overflowed. A standby that starts
// from a checkpoint taken during it accepts no session until the transaction ends.
type OpenTransaction struct {
	load    *WALLoad
	session *walSession
	id      int
}

// Overflow starts an OpenTransaction. The caller must close it.
func (l *WALLoad) Overflow(ctx context.Context, server *pgconn.Config) (*OpenTransaction, error) {
	s, err := openWALSession(ctx, server)
	if err != nil {
		return nil, err
	}
	id, insert := l.newRow()
	sql := "BEGIN;" + strings.Repeat("SAVEPOINT s;"+insert+"RELEASE s;", subtransactions)
	if _, err := s.exec(ctx, sql); err != nil {
		s.close()
		return nil, err
	}
	return &OpenTransaction{load: l, session: s, id: id}, nil
}

// Commit commits the transaction.
func (t *OpenTransaction) Commit(ctx context.Context) error {
	_, err := t.session.exec(ctx, "COMMIT")
	return t.load.record(t.id, err)
}

// Close closes the session, which aborts the transaction unless it was committed.
func (t *OpenTransaction) Close() { t.session.close() }

// Acknowledged returns the number of acknowledged transactions.
func (l *WALLoad) Acknowledged() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acknowledged)
}

// Verify returns ErrLost unless the server has the row of every acknowledged transaction. Call
// CommitPrepared on the primary first.
func (l *WALLoad) Verify(ctx context.Context, server *pgconn.Config) error {
	l.mu.Lock()
	missing := maps.Clone(l.acknowledged)
	l.mu.Unlock()
	rows, err := execOnce(ctx, server, "SELECT DISTINCT id FROM "+walTable)
	if err != nil {
		return err
	}
	for _, row := range rows {
		id, _ := strconv.Atoi(row) // an integer column
		delete(missing, id)
	}
	if len(missing) > 0 {
		return fmt.Errorf("%w: %v", ErrLost, slices.Sorted(maps.Keys(missing)))
	}
	return nil
}

// WALRound configures WALLoad.Round.
type WALRound struct {
	Server      *pgconn.Config // connects to the primary
	Rand        *rand.Rand
	SegmentSize int
	// Pause is the time between two operations.
	Pause time.Duration
	// Switch switches to a new segment on the primary. Checkpoint performs a checkpoint there and
	// then a restartpoint on the standbys, so that they recycle segments. Both need a superuser.
	Switch, Checkpoint func(context.Context) error
}

// Round runs every operation once, in random order, during an OpenTransaction. It stops at the
// first error. It leaves a prepared transaction behind, which the next round commits.
func (l *WALLoad) Round(ctx context.Context, r WALRound) error {
	if err := l.CommitPrepared(ctx, r.Server); err != nil {
		return err
	}
	open, err := l.Overflow(ctx, r.Server)
	if err != nil {
		return err
	}
	defer open.Close()
	steps := []func(context.Context) error{
		r.Switch,
		func(ctx context.Context) error { return l.Prepare(ctx, r.Server) },
		func(ctx context.Context) error { return l.DDL(ctx, r.Server) },
		func(ctx context.Context) error {
			return l.LargeRecord(ctx, r.Server, r.SegmentSize+r.Rand.IntN(r.SegmentSize))
		},
	}
	r.Rand.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	// The checkpoint comes first, so that a standby that restarts during the round starts from it.
	for _, step := range slices.Insert(steps, 0, r.Checkpoint) {
		if err := errors.Join(step(ctx), timectx.Pause(ctx, r.Pause)); err != nil {
			return err
		}
	}
	return open.Commit(ctx)
}

package healthy_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
)

// ignoreMissing is for removals, because pghad may have replaced the data directory in the meantime.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func chmod(file string, mode fs.FileMode) step {
	return func(_ context.Context, n *node) error {
		info, err := os.Stat(n.path(file))
		if err != nil {
			return err
		}
		n.onRemove(func() error { return ignoreMissing(os.Chmod(n.path(file), info.Mode())) })
		return os.Chmod(n.path(file), mode)
	}
}

func denyDatabaseFile(database, file string) step {
	return func(ctx context.Context, n *node) error {
		oid, err := n.query(ctx, database, "SELECT oid FROM pg_database WHERE datname = current_database()")
		if err != nil {
			return err
		}
		return chmod(filepath.Join("data", "base", oid[0], file), 0)(ctx, n)
	}
}

// hide moves a file away. It returns on removal, unless it has been created again.
func hide(file string) step {
	return func(_ context.Context, n *node) error {
		n.onRemove(func() error {
			if _, err := os.Stat(n.path(file)); err == nil {
				return os.Remove(n.path("hidden"))
			}
			return os.Rename(n.path("hidden"), n.path(file))
		})
		return os.Rename(n.path(file), n.path("hidden"))
	}
}

// deleteFile has no removal.
func deleteFile(file string) step {
	return func(_ context.Context, n *node) error { return os.Remove(n.path(file)) }
}

func (n *node) editFile(file string, edit func(string) string) error {
	old, err := os.ReadFile(n.path(file))
	if err != nil {
		return err
	}
	text, temporary := edit(string(old)), n.path("edited")
	if text == string(old) {
		return nil
	}
	return errors.Join(os.WriteFile(temporary, []byte(text), 0o600), n.account.Own(temporary), os.Rename(temporary, n.path(file)))
}

// corrupt has no removal.
func corrupt(file, content string) step {
	return func(_ context.Context, n *node) error {
		return n.editFile(file, func(string) string { return content })
	}
}

// overwrite replaces a file's content. It returns on removal, unless pghad has rewritten the file.
func overwrite(file, content string) step {
	return func(ctx context.Context, n *node) error {
		// pghad writes its files once more shortly after a failover, which would end the condition by chance.
		if err := timectx.Pause(ctx, time.Until(n.healed.Add(bound))); err != nil {
			return err
		}
		return n.editFile(file, func(original string) string {
			n.onRemove(func() error {
				return ignoreMissing(n.editFile(file, func(current string) string {
					if current == content {
						return original
					}
					return current
				}))
			})
			return content
		})
	}
}

func appendLine(file, line string) step {
	return func(_ context.Context, n *node) error {
		for _, name := range n.Servers() { // a rewind or clone may copy the line
			n.onRemove(func() error {
				return ignoreMissing(n.node(name).editFile(file, func(text string) string { return strings.ReplaceAll(text, line+"\n", "") }))
			})
		}
		return n.editFile(file, func(text string) string { return text + line + "\n" })
	}
}

// configure has the effect of ALTER SYSTEM and a reload, but needs no session.
func configure(lines ...string) step {
	var all []step
	for _, line := range lines {
		all = append(all, appendLine("data/postgresql.auto.conf", line))
	}
	return steps(append(all, reload)...)
}

// reload signals the server if it is running, and again after all other removals.
func reload(_ context.Context, n *node) error {
	signal := func() error {
		if postmaster, err := n.Process(n.name, "postmaster"); err == nil {
			return postmaster.Signal(syscall.SIGHUP)
		}
		return nil
	}
	n.removals = append([]func() error{signal}, n.removals...)
	return signal()
}

// hangReads replaces a cache file with a FIFO, which blocks its readers as a failing disk would.
func hangReads(file string) step {
	return func(_ context.Context, n *node) error {
		fifo := n.path("fifo")
		n.onRemove(func() error {
			removed := ignoreMissing(os.Remove(n.path(file)))
			writer, err := os.OpenFile(fifo, os.O_RDWR, 0) // releases the readers
			return errors.Join(removed, err, writer.Close(), os.Remove(fifo))
		})
		return errors.Join(syscall.Mkfifo(fifo, 0o600), n.account.Own(fifo), os.Link(fifo, fifo+".link"), os.Rename(fifo+".link", n.path(file)))
	}
}

// addRootDirectory adds a directory that the agent cannot delete. The agents of the test run as
// root, so the directory is also immutable.
func addRootDirectory(ctx context.Context, n *node) error {
	n.onRemove(func() error {
		copies, err := filepath.Glob(n.path("*/saved")) // pghad may have set the data aside
		nested, _ := filepath.Glob(n.path("*/*/saved"))
		for _, dir := range append(copies, nested...) {
			err = errors.Join(err, run(exec.CommandContext(context.WithoutCancel(ctx), "chattr", "-i", dir)), os.RemoveAll(dir))
		}
		return err
	})
	dir := n.path("data/saved")
	return errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "notes"), nil, 0o644), run(exec.CommandContext(ctx, "chattr", "+i", dir)))
}

// repeat calls a function now and then periodically, until the condition is removed.
func (n *node) repeat(ctx context.Context, do func(context.Context)) {
	do(ctx)
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var task sync.WaitGroup
	task.Go(func() {
		for timectx.Pause(ctx, pollInterval) == nil {
			do(ctx)
		}
	})
	n.onRemove(func() error {
		cancel()
		task.Wait()
		return nil
	})
}

func useUpInodes(ctx context.Context, n *node) error {
	if err := os.Mkdir(n.path("spool"), 0o700); err != nil {
		return err
	}
	n.onRemove(func() error { return os.RemoveAll(n.path("spool")) })
	files := 0
	n.repeat(ctx, func(context.Context) {
		for os.WriteFile(n.path(fmt.Sprint("spool/", files)), nil, 0o600) == nil {
			files++
		}
	})
	return nil
}

// takeSlots opens sessions whenever the server accepts one.
func takeSlots(l login) step {
	return func(ctx context.Context, n *node) error {
		var pool []*pgconn.PgConn
		n.onRemove(func() error {
			for _, conn := range pool {
				_ = conn.Conn().Close() // the server may be gone
			}
			return nil
		})
		n.repeat(ctx, func(ctx context.Context) {
			for conn, err := l.connect(ctx, n); err == nil; conn, err = l.connect(ctx, n) {
				pool = append(pool, conn)
			}
		})
		return nil
	}
}

func takePort(ctx context.Context, n *node) error {
	host, err := n.network.Host(ctx, n.name)
	if err != nil {
		return err
	}
	return host.Do(func() error {
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", n.address())
		if err == nil {
			n.onRemove(listener.Close)
		}
		return err
	})
}

func execute(sql string) step { return executeIn("template1", sql) }

func executeIn(database, sql string) step {
	return func(ctx context.Context, n *node) error {
		_, err := n.query(ctx, database, sql)
		return err
	}
}

// holdTransaction leaves a transaction open. On a primary, it also sends the transaction's locks to
// the standbys, by switching to a new WAL segment.
func holdTransaction(database, sql string) step {
	return func(ctx context.Context, n *node) error {
		conn, err := asSuperuser.to(database).connect(ctx, n)
		if err != nil {
			return err
		}
		n.onRemove(conn.Conn().Close)
		return conn.Exec(ctx, "BEGIN; "+sql+"; SELECT pg_switch_wal() WHERE NOT pg_is_in_recovery()").Close()
	}
}

func partitionStandbys(ctx context.Context, n *node) error {
	standbys := without(n.Names(), n.name)
	heal, err := n.network.Cut(ctx, testbed.Cut{From: standbys[:1], To: standbys[1:], Ports: testbed.PostgresTraffic()})
	if err == nil {
		n.onRemove(heal)
	}
	return err
}

// withForeignCertificate installs a server certificate from a CA that the nodes do not trust.
func withForeignCertificate(install func(testbed.Certificate) step) step {
	return func(ctx context.Context, n *node) error {
		var addresses []netip.Addr
		for _, server := range n.logins {
			addresses = append(addresses, netip.MustParseAddr(server.Host))
		}
		files, err := testbed.NewCertificate(n.dir, addresses...)
		if err := errors.Join(err, n.account.Own(files.Cert), n.account.Own(files.Key)); err != nil {
			return err
		}
		return install(files)(ctx, n)
	}
}

func configureCertificate(files testbed.Certificate) step {
	return configure("ssl_cert_file = '"+files.Cert+"'", "ssl_key_file = '"+files.Key+"'")
}

func editCertificate(files testbed.Certificate) step {
	return func(ctx context.Context, n *node) error {
		out, err := n.Command(ctx, "edit-config", "--yes", "--wait", "--pg", "ssl_cert_file="+files.Cert, "--pg", "ssl_key_file="+files.Key)
		if _, exited := errors.AsType[*exec.ExitError](err); !exited || !strings.Contains(out+err.Error(), "certificate") {
			return err
		}
		for _, name := range n.Servers() {
			if expectError(presentsForeignCertificate(ctx, n.node(name)), "its own certificate") != nil {
				return fmt.Errorf("the change affected %s although it failed: %w", name, err)
			}
		}
		return fmt.Errorf("%w: %w", errRefused, err)
	}
}

// writeUnsentWAL suspends a primary's WAL senders, and then gives it more WAL than any standby.
func writeUnsentWAL(ctx context.Context, n *node) (senders []testbed.Process, err error) {
	pids, err := n.query(ctx, "postgres", "SELECT pid FROM pg_stat_replication")
	if err != nil {
		return nil, err
	}
	for _, pid := range pids {
		if sender, err := n.Backend(n.name, pid); err == nil { // it may have exited
			senders = append(senders, sender)
		}
	}
	for _, sender := range senders {
		err = errors.Join(err, sender.Signal(syscall.SIGSTOP))
	}
	return senders, errors.Join(err, executeIn("postgres", "SET synchronous_commit = local; INSERT INTO report DEFAULT VALUES")(ctx, n))
}

// duringCrash crashes PostgreSQL, and runs a step before the agent can start it again.
func duringCrash(s step) step {
	return func(ctx context.Context, n *node) error {
		checkpointer, err := n.Process(n.name, "checkpointer")
		if err != nil {
			return err
		}
		var senders []testbed.Process
		if n.name == n.where.primary {
			if senders, err = writeUnsentWAL(ctx, n); err != nil {
				return err
			}
		}
		err = n.FreezeAgent(n.name)
		for _, victim := range append(senders, checkpointer) {
			err = errors.Join(err, victim.Signal(syscall.SIGKILL))
		}
		exited := testbed.Until(ctx, 10*time.Millisecond, "the postmaster to exit", func(context.Context) error {
			_, err := os.Stat(n.path("data/postmaster.pid"))
			return expectError(err, "no such file")
		})
		return errors.Join(err, exited, s(ctx, n), n.ThawAgent(n.name))
	}
}

// rebootDiverged kills the primary's host and starts it after the failover, so that it must rewind.
func rebootDiverged(ctx context.Context, n *node) error {
	if _, err := writeUnsentWAL(ctx, n); err != nil {
		return err
	}
	reconnect, err := n.KillHost(ctx, n.name)
	if err != nil {
		return err
	}
	return errors.Join(n.awaitCommit(ctx), reconnect(), n.Start())
}

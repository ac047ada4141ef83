package healthy_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

// hangTime is the time after which a connection attempt counts as hanging.
const hangTime = 3 * time.Second

func expectError(err error, text string) error {
	switch {
	case err == nil:
		return fmt.Errorf("want an error with %q, got none", text)
	case !strings.Contains(err.Error(), text):
		return fmt.Errorf("want an error with %q, got: %w", text, err)
	}
	return nil
}

func loginFails(l login, text string) step {
	return func(ctx context.Context, n *node) error { return expectError(l.try(ctx, n), text) }
}

func expectHang(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, hangTime+time.Millisecond)
	defer cancel()
	began := time.Now()
	if err := try(ctx); err == nil || time.Since(began) < hangTime {
		return errors.Join(errors.New("the attempt did not hang"), err)
	}
	return nil
}

func loginHangs(l login) step {
	return func(ctx context.Context, n *node) error {
		return expectHang(ctx, func(ctx context.Context) error { return l.try(ctx, n) })
	}
}

func queryFails(sql, text string) step {
	return func(ctx context.Context, n *node) error { return expectError(execute(sql)(ctx, n), text) }
}

func returnsRow(sql string) step {
	return func(ctx context.Context, n *node) error {
		rows, err := n.query(ctx, "postgres", sql)
		if err == nil && len(rows) == 0 {
			err = fmt.Errorf("no row from %s", sql)
		}
		return err
	}
}

// cannotCreate checks that the server fails to create a file.
func cannotCreate(file, text string) step {
	return func(ctx context.Context, n *node) error {
		return queryFails("COPY (SELECT) TO '"+n.path(file)+"'", text)(ctx, n)
	}
}

// logged checks what the node has logged since the condition was applied. That includes the agent's
// log, because the agent may meet the condition before PostgreSQL does.
func logged(pattern string) step {
	wanted := regexp.MustCompile(pattern)
	return func(_ context.Context, n *node) error {
		for log, size := range n.logSizes {
			if text, err := os.ReadFile(log); err == nil && wanted.Match(text[min(int(size), len(text)):]) {
				return nil
			}
		}
		return fmt.Errorf("no log matches %q", pattern)
	}
}

// staysDown checks that a crashed server is not back after the usual time.
func staysDown(ctx context.Context, n *node) error {
	return errors.Join(timectx.Pause(ctx, hangTime), expectError(asSuperuser.try(ctx, n), "dial error"))
}

func presentsForeignCertificate(ctx context.Context, n *node) error {
	conn, err := asApplication.connect(ctx, n)
	if err != nil {
		return err
	}
	if secure, ok := conn.Conn().(*tls.Conn); !ok || secure.ConnectionState().PeerCertificates[0].Issuer.CommonName != "authority" {
		err = errors.New("the server still presents its own certificate")
	}
	return errors.Join(err, conn.Close(ctx))
}

func standbysArePartitioned(ctx context.Context, n *node) error {
	standbys := without(n.Names(), n.name) // a witness comes last
	return expectHang(ctx, func(ctx context.Context) error {
		conn, err := n.DialAt(ctx, standbys[1], n.node(standbys[0]).address())
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

package lifecycle_test

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// secret returns the content of a file in a node's /etc/pghad, or "" if it does not exist.
func (c *cluster) secret(n *node, name string) string {
	text, err := os.ReadFile(n.path("/etc/pghad/" + name))
	if !os.IsNotExist(err) {
		c.check(err)
	}
	return strings.TrimSpace(string(text))
}

// admitted returns the connection strings with which a login succeeds. The servers must be running.
func (c *cluster) admitted(conninfos ...string) (found []string) {
	for _, conninfo := range conninfos {
		conn, err := pgconn.Connect(c.t.Context(), conninfo)
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && (strings.HasPrefix(refusal.Code, "28") || refusal.Code == "42501") { // not authorized, or no privilege
			continue
		}
		c.check(err)
		c.check(conn.Close(c.t.Context()))
		found = append(found, conninfo)
	}
	return found
}

// witnessSessions returns the SQL sessions that the files of the witness can open on the primary.
func (c *cluster) witnessSessions() (found []string) {
	w, primary := c.witness(), c.primary()
	for user, file := range map[string]string{"postgres": "", "pghad_witness": "", "replicator": "replication-password", "orders": "database-password"} {
		password := c.secret(w, "api-password")
		if file != "" && c.secret(w, file) != "" {
			password = c.secret(w, file)
		}
		for _, database := range []string{"postgres", "orders"} {
			conninfo := fmt.Sprintf("%s host=%s user=%s password=%s dbname=%s", w.conninfo(), primary.address, user, password, database)
			found = append(found, c.admitted(conninfo, conninfo+" replication=database")...)
		}
	}
	return found
}

// verifyPrivileges verifies that the replication password alone opens nothing, and that the files of
// a witness open no SQL session.
func (c *cluster) verifyPrivileges() {
	c.t.Helper()
	primary := c.primary()
	for _, n := range c.nodes {
		login := " host=" + n.address + " user=replicator password=" + c.secret(primary, "replication-password")
		require.Len(c.t, c.admitted(primary.conninfo()+login+" replication=true"), 1, "the password must be right")
		for _, mode := range []string{"sslmode=require", "sslmode=disable"} {
			require.Empty(c.t, c.admitted(mode+login+" replication=true", mode+login+" replication=database dbname=orders"))
			if !n.witness {
				require.Empty(c.t, c.admitted(mode+login+" dbname=orders", mode+login+" dbname=postgres"))
			}
		}
	}
	if c.hasWitness() {
		require.Empty(c.t, c.witnessSessions())
	}
}

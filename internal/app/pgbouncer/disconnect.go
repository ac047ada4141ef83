package pgbouncer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/pgquote"
)

// disconnect disconnects the clients of the given server connections.
func (d *Driver) disconnect(ctx context.Context, database string, servers []row) error {
	clients, err := d.console.show(ctx, "CLIENTS", "database")
	if err != nil {
		return err
	}
	d.metrics.disconnects.Add(float64(len(servers)))
	for _, client := range clients {
		if !slices.ContainsFunc(servers, func(server row) bool { return server["link"] == client["ptr"] }) {
			continue
		}
		if client["id"] == "" { // PgBouncer 1.24 added this column together with KILL_CLIENT
			return d.disconnectAll(ctx, database, len(servers))
		}
		d.console.try(ctx, "KILL_CLIENT "+client["id"])
	}
	d.Logger.WarnContext(ctx, "disconnected clients that were stuck on the former primary", "database", database, "clients", len(servers))
	return nil
}

// disconnectAll is the substitute for KILL_CLIENT in earlier versions.
func (d *Driver) disconnectAll(ctx context.Context, database string, stuck int) error {
	// KILL makes PgBouncer 1.18 and 1.19.0 close a cancel request twice, and exit, if that request is being
	// forwarded. A waiting one could get there at any moment.
	canceling, err := d.console.awaitNone(ctx, settleTime, "POOLS", "database", func(pool row) bool {
		return pool["database"] == database && strings.Trim(pool["cl_active_cancel_req"]+pool["cl_waiting_cancel_req"]+pool["sv_active_cancel"], "0") != ""
	})
	if err != nil {
		return err
	} else if len(canceling) > 0 {
		return d.expireQueries(ctx, database)
	}
	d.Logger.WarnContext(ctx, "disconnecting all clients because some are stuck on the former primary; PgBouncer 1.24 or later would keep the others",
		"database", database, "stuck", stuck)
	_, err = d.console.run(ctx, "KILL "+pgquote.Identifier(database))
	return err
}

// evictionTimeout is a value of query_timeout that no operator would choose. A query that starts while it
// applies cannot reach it, because it applies for less time.
const evictionTimeout = "0.987"

// expireQueries ends the stuck transactions with a temporary query_timeout, which PgBouncer enforces three
// times a second.
func (d *Driver) expireQueries(ctx context.Context, database string) error {
	servers, errServers := d.console.run(ctx, "SHOW SERVERS")
	settings, err := d.console.settings(ctx)
	if err := errors.Join(errServers, err); err != nil {
		return err
	}
	if slices.ContainsFunc(servers, func(server row) bool { return server["state"] == "active" && !isStuck(server) }) { // The timeout is global.
		return fmt.Errorf("could not disconnect the clients of %s that are stuck on the former primary; restart PgBouncer, and upgrade it to 1.24 or later", database)
	}
	d.Logger.WarnContext(ctx, "disconnecting the clients that are stuck on the former primary", "database", database)
	d.console.try(ctx, "SET query_timeout = '"+evictionTimeout+"'")
	defer d.console.try(ctx, "SET query_timeout = '"+settings["query_timeout"]+"'")
	_, err = d.console.awaitNone(ctx, 4*settleTime, "SERVERS", "database", func(server row) bool { return server["state"] == "active" && isStuck(server) })
	return err
}

// isStuck reports whether a client uses a server connection that RELOAD has marked.
func isStuck(server row) bool { return server["close_needed"] == "1" && server["link"] != "" }

package entries

import (
	"context"
	"fmt"
	"net"

	"github.com/jackc/pgx/v5/pgconn"
)

// Logins returns a connection string for every combination of a role, a kind of session and a way to
// authenticate. The strings name no host.
func Logins(password string, roles ...string) (logins []string) {
	for _, role := range roles {
		for _, session := range []string{"dbname=postgres", "dbname=template1", "replication=true"} {
			for _, secret := range []string{"wrong", password} {
				for _, mode := range []string{"disable", "require"} {
					logins = append(logins, fmt.Sprintf("user=%s %s password=%s sslmode=%s", role, session, secret, mode))
				}
			}
		}
	}
	return logins
}

// Accepted tries logins from a local IP address, and returns those that the server accepts. The server
// argument has the host and the port, as in a connection string.
func Accepted(ctx context.Context, source, server string, logins []string) (accepted []string, err error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
	for _, login := range logins {
		config, err := pgconn.ParseConfig(server + " " + login)
		if err != nil {
			return nil, err
		}
		config.DialFunc = dialer.DialContext
		if conn, err := pgconn.ConnectConfig(ctx, config); err == nil {
			accepted = append(accepted, source+" "+login)
			_ = conn.Close(ctx) // Only the login matters.
		}
	}
	return accepted, ctx.Err()
}

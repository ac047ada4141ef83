package setup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/procfs"
)

// userObjects counts the objects that users have created in the server and in the current database.
// Built-in objects have OIDs below 16384, and pg_depend has a row for every object in a schema.
const userObjects = `SELECT count(*) FROM (
 SELECT oid FROM pg_database UNION ALL SELECT oid FROM pg_authid UNION ALL SELECT oid FROM pg_tablespace
 UNION ALL SELECT objid FROM pg_depend UNION ALL SELECT oid FROM pg_namespace UNION ALL SELECT oid FROM pg_publication
 UNION ALL SELECT oid FROM pg_subscription UNION ALL SELECT oid FROM pg_foreign_data_wrapper
 UNION ALL SELECT 16384 FROM pg_largeobject_metadata UNION ALL SELECT 16384 FROM pg_replication_slots) o WHERE oid >= 16384`

// disableDefaultServer ensures that the server that Debian creates when PostgreSQL is installed
// does not use the node's port, now or after a reboot. It returns a description of what it changed,
// or "" if there was no conflict. The server's data is retained.
func (p Place) disableDefaultServer(ctx context.Context, port int) (change string, err error) {
	const configDir = "/etc/postgresql"
	dir := p.socketDir()
	if dir == "" {
		return "", nil
	}
	switch stopped, err := p.stopDebianServer(ctx, configDir, dir, strconv.Itoa(port)); {
	case err != nil:
		return "", err
	case stopped:
		return "stopped and disabled postgresql.service, the empty server that the PostgreSQL package had started", nil
	}
	if _, err := os.Stat(systemdDir); err != nil {
		return "", nil //nolint:nilerr // without systemd, no server starts at boot
	}
	units, err := p.disableDebianServer(ctx, configDir, strconv.Itoa(port))
	if err != nil || len(units) == 0 {
		return "", err
	}
	return fmt.Sprintf("disabled %s, whose stopped server would have taken port %d at the next boot; its data is unchanged", strings.Join(units, " and "), port), nil
}

// debianServers returns the servers, as VERSION/NAME, that have a configuration in configDir.
func debianServers(configDir string) []string {
	servers, _ := fs.Glob(os.DirFS(configDir), "*/*/postgresql.conf") // The pattern is a valid constant.
	for i, file := range servers {
		servers[i] = filepath.Dir(file)
	}
	return servers
}

func debianUnit(server string) string {
	return "postgresql@" + strings.ReplaceAll(server, "/", "-") + ".service"
}

var startModeWord = regexp.MustCompile(`(?m)^\s*([a-z]+)`)

// startMode returns the mode in the start.conf of a Debian server's directory.
func startMode(dir string) string {
	text, _ := readFile(filepath.Join(dir, "start.conf")) // Debian's tools also use the default if the file is missing.
	mode := "auto"
	for _, match := range startModeWord.FindAllStringSubmatch(text, -1) {
		mode = match[1]
	}
	return mode
}

// configuredPort returns the port that the postgresql.conf in a directory, or a file that it
// includes, gives to a server.
func configuredPort(dir string) string { return portIn(filepath.Join(dir, conf.MainFile), "") }

// portIn returns the port of a server with the given configuration file and value of PGPORT.
func portIn(file, variable string) string {
	// After an error, the settings that were read up to that point are the best guess.
	settings, _ := osuser.Access(file, conf.ReadExpanded)
	return cmp.Or(settings.Value("port"), variable, "5432")
}

// disableDebianServer keeps a stopped server from taking the port at the next boot, and returns the
// units that it disabled. It changes nothing if that would affect a running server or a server on
// another port.
func (p Place) disableDebianServer(ctx context.Context, configDir, port string) (units []string, err error) {
	is := func(want, unit string) bool {
		var state bytes.Buffer // The exit status is also zero for units that are not started at boot.
		return p.Run(ctx, false, &state, "systemctl", "is-"+want, unit) == nil && strings.TrimSpace(state.String()) == want
	}
	// postgresql.service starts every server whose start mode is auto.
	var conflicting, others []string
	for _, server := range debianServers(configDir) {
		auto := startMode(filepath.Join(configDir, server)) == "auto"
		samePort := configuredPort(filepath.Join(configDir, server)) == port
		// A running server that leaves the port free gets its own from another configuration file.
		samePort = samePort && (!is("active", debianUnit(server)) || checkPortFree(ctx, port) != nil)
		switch {
		case auto && samePort:
			conflicting = append(conflicting, server)
		case auto:
			others = append(others, server)
		}
		if samePort && is("enabled", debianUnit(server)) {
			units = append(units, debianUnit(server))
		}
	}
	if len(conflicting) > 0 && is("enabled", "postgresql.service") {
		if len(others) > 0 {
			return nil, fmt.Errorf("the stopped PostgreSQL server %s would take port %s at the next boot; change its port, or replace auto with manual in %s",
				conflicting[0], port, filepath.Join(configDir, conflicting[0], "start.conf"))
		}
		units = append(units, "postgresql.service")
	}
	onPort, err := p.unitsOnPort(ctx, port)
	if err != nil {
		return nil, err
	}
	units = append(units, onPort...)
	if len(units) == 0 {
		return nil, nil
	}
	if err := checkPortFree(ctx, port); err != nil { // The server may be running with another socket directory.
		return nil, fmt.Errorf("port %s is unavailable: %w; stop the program that uses it, and run the command again", port, err)
	}
	if err := p.Run(ctx, false, io.Discard, "systemctl", append([]string{"disable"}, units...)...); err != nil {
		return nil, fmt.Errorf("could not disable the server that would take port %s at the next boot: systemctl disable %s: %w", port, strings.Join(units, " "), err)
	}
	return units, nil
}

func checkPortFree(ctx context.Context, port string) error {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("127.0.0.1", port))
	if err != nil {
		return err
	}
	return listener.Close()
}

// stopDebianServer stops and disables a running server that contains no user objects, and verifies
// that it has exited and that its port is free. It returns false if no server is running.
func (p Place) stopDebianServer(ctx context.Context, configDir, socketDir, port string) (stopped bool, err error) {
	socket := filepath.Join(socketDir, ".s.PGSQL."+port)
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "unix", socket)
	if err != nil {
		return false, nil //nolint:nilerr // no server is running
	}
	_ = conn.Close()
	servers := debianServers(configDir)
	if len(servers) != 1 || !p.isEmptyServer(ctx, socketDir, port) {
		return false, fmt.Errorf("a PostgreSQL server that may contain user data is already running on port %s; to create the cluster from its data, "+
			"run pghad init --existing on this host; otherwise change its port or stop it (on Debian: %s)",
			port, "systemctl disable --now postgresql && systemctl stop 'postgresql@*'")
	}
	postmaster := readPID(socket + ".lock") // The server removes this file before it exits.

	// postgresql.service starts the server's own unit at boot, so it must be disabled. Stopping it
	// also stops that unit, but systemctl waits only for the units on its command line.
	unit := debianUnit(servers[0])
	args := []string{"disable", "--now", "postgresql.service", unit}
	if err := p.Run(ctx, false, io.Discard, "systemctl", args...); err != nil {
		return false, fmt.Errorf("could not stop the server on port %s: systemctl %s: %w", port, strings.Join(args, " "), err)
	}

	// systemctl also succeeds if the server was started without systemd and keeps running.
	if process, _ := procfs.Read(postmaster); process.Alive() { // The result is zero after an error.
		return false, fmt.Errorf("could not stop the server on port %s: process %d %w after %s was stopped; "+
			"stop the server with pg_ctlcluster, and run the command again", port, postmaster, errRunning, unit)
	}
	if err := checkPortFree(ctx, port); err != nil {
		return false, fmt.Errorf("port %s is unavailable after %s was stopped: %w; stop the program that uses it, and run the command again", port, unit, err)
	}
	return true, nil
}

// isEmptyServer reports whether a server is known to contain no user objects.
func (p Place) isEmptyServer(ctx context.Context, socketDir, port string) bool {
	for _, database := range []string{"postgres", "template1"} {
		var count bytes.Buffer
		err := p.Run(ctx, true, &count, "psql", "-X", "-h", socketDir, "-p", port, "-U", "postgres", "-d", database, "-Atc", userObjects)
		if err != nil || strings.TrimSpace(count.String()) != "0" {
			return false
		}
	}
	return true
}

package setup

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg/pgctl"
)

// A server that runs well under its own unit may not start under the agent's, which has other limits,
// groups, variables and restrictions. The rehearsal therefore runs in a temporary copy of that unit.

const (
	rehearsalUnit = "pghad-rehearsal.service"
	rehearsalLog  = "/run/pghad-rehearsal.log"
)

// rehearsalTemplate follows the files of the agent's unit, and takes the command line.
const rehearsalTemplate = `
[Unit]
Description=Rehearsal of PostgreSQL's start under pghad

[Service]
Type=oneshot
Restart=no
WatchdogSec=0
KillMode=control-group
TimeoutStartSec=3min
StandardOutput=file:` + rehearsalLog + `
StandardError=inherit
ExecStartPre=
ExecStart=
ExecStart=%s
ExecStartPost=
ExecStop=
ExecStopPost=
`

// Argument encodes the needs for the command line of pghad check-host.
func (n Needs) Argument() string {
	encoded, _ := json.Marshal(n) // only strings and numbers
	return base64.StdEncoding.EncodeToString(encoded)
}

// ParseNeeds is the inverse of Needs.Argument.
func ParseNeeds(argument string) (n Needs, _ error) {
	decoded := base64.NewDecoder(base64.StdEncoding, strings.NewReader(argument))
	if err := json.NewDecoder(decoded).Decode(&n); err != nil {
		return n, fmt.Errorf("invalid argument: %w", err)
	}
	return n, nil
}

// rehearse has systemd call CheckInUnit in a copy of the agent's unit.
func (p Place) rehearse(ctx context.Context, n Needs) (err error) {
	definition, err := p.rehearsalDefinition(ctx, n)
	if err != nil {
		return err
	}
	file := filepath.Join(systemdDir, rehearsalUnit)
	if err := removeSystemFiles(rehearsalLog); err != nil {
		return err
	}
	if err := p.WriteSystemFile(file, definition); err != nil {
		return err
	}
	defer func() {
		ctx := context.WithoutCancel(ctx)
		_ = p.Systemctl(ctx, "stop", rehearsalUnit)         // It has exited, unless the command was interrupted.
		_ = p.Systemctl(ctx, "reset-failed", rehearsalUnit) // This fails after a success.
		errRemove := removeSystemFiles(file, rehearsalLog)
		errReload := p.Systemctl(ctx, "daemon-reload")
		err = errors.Join(err, errRemove, errReload)
	}()
	if err := p.Systemctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	if p.Systemctl(ctx, "start", rehearsalUnit) == nil {
		return nil
	}
	output, _ := readFile(rehearsalLog) // It is empty if systemd could not run the program.
	if output == "" {
		return fmt.Errorf("a copy of %s did not start with these directives: %s; see journalctl -u %s", agentUnit, n.Limits, rehearsalUnit)
	}
	return fmt.Errorf("under %s, %s", agentUnit, strings.TrimSpace(strings.TrimPrefix(output, "pghad: ")))
}

// rehearsalDefinition joins the files of the agent's unit in the order in which they will apply.
func (p Place) rehearsalDefinition(ctx context.Context, n Needs) (string, error) {
	program, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("could not locate the pghad binary: %w", err)
	}
	limits, err := n.Limits.DropIn()
	if err != nil {
		return "", err
	}
	shown, err := p.show(ctx, "FragmentPath,DropInPaths", agentUnit)
	if err != nil {
		return "", err
	}
	definition, err := readFile(shown[0].text("FragmentPath"))
	if err != nil {
		return "", err
	}
	files := []string{definition, limits}
	for _, path := range shown[0].list("DropInPaths") {
		dropIn, err := readFile(path)
		if err != nil {
			return "", err
		}
		files = append(files, dropIn)
	}
	command := execLine([]string{program, "check-host", "--in-unit", n.Argument()})
	return strings.Join(files, "\n") + fmt.Sprintf(rehearsalTemplate, command), nil
}

// CheckInUnit performs the checks whose result depends on the unit in which they run.
func CheckInUnit(ctx context.Context, n Needs) error {
	var found problems
	checkSoftware(ctx, n, &found)
	for _, dir := range n.Writable {
		// pghad join creates what is missing, and gives it to the node's user.
		if err := unix.Access(dir, unix.W_OK); err != nil && !errors.Is(err, unix.ENOENT) {
			found.addf("could not write %s: %w; give it to the user postgres, or add it to ReadWritePaths with systemctl edit pghad", dir, err)
		}
	}
	if err := errors.Join(found...); err != nil {
		return err // The trial would only repeat these.
	}
	return tryStart(n)
}

// tryStart starts a scratch postmaster with the server's parameters.
func tryStart(n Needs) error {
	scratch, err := os.MkdirTemp("", "pghad-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch) //nolint:errcheck // it is empty
	dataDir := filepath.Join(scratch, "data")
	if running, _ := process.Running(n.DataDir); running != 0 && !hasNoTables(n.DataDir) {
		dataDir = n.DataDir
	}
	return pgctl.Check(pgctl.Config{
		BinDir:              n.binDir(),
		DataDir:             dataDir,
		StateDir:            filepath.Join(scratch, "state"),
		Port:                n.Port,
		Name:                "rehearsal",
		ReplicationPassword: "none",
		Parameters:          n.Parameters,
		Logger:              slog.New(slog.DiscardHandler),
	})
}

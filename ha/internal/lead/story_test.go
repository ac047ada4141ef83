package lead_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/pg"
)

// TestStories runs testdata/stories/*.txt for the leader a. The command "node" runs one step, and
// the indented lines after it are the expected plans. The script itself must apply a plan's effects
// on the server.
func TestStories(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/stories/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		n := serving()
		return func(words []string) string {
			output, err := n.execute(words)
			require.NoError(t, err, words)
			return output
		}
	})
}

// execute runs one command and returns its output.
func (n *node) execute(words []string) (string, error) {
	rest, v := strings.Join(words[1:], " "), &n.view
	fails := func() error {
		if rest == "no" {
			return nil
		}
		return errors.New(rest)
	}
	var err error
	switch words[0] {
	case "after":
		var passed time.Duration
		passed, err = time.ParseDuration(rest)
		v.Now = v.Now.Add(passed)
	case "elected": // just now; the server is still a standby
		n.state.Won, n.state.Promoted = v.Now, false
		v.Server.Role, v.Server.GateOpen, v.Begun, v.Switched = pg.RoleStandby, false, false, false
	case "primary": // "open", or "closed" after a new start
		v.Server.Process, v.Server.Health, v.Server.Role, v.Server.Err = pg.ProcessRunning, pg.HealthAlive, pg.RolePrimary, ""
		v.Server.GateOpen, v.Begun, v.Switched = rest == "open", true, true
		if rest == "closed" {
			v.Server.Generation++
		}
	case "crashed":
		v.Server.Process, v.Server.Health, v.Server.Role, v.Server.GateOpen = pg.ProcessCrashed, pg.HealthDead, pg.RoleUnknown, false
	case "silent":
		v.Server.Health, v.Server.Role, v.Server.Err = pg.HealthUnknown, pg.RoleUnknown, "timeout"
	case "b-holds":
		v.Server.Senders[0].Flush, err = pg.ParseLSN(rest)
	case "store": // "answers", or an error
		if v.StoreErr = rest; rest == "answers" {
			v.StoreErr = ""
		}
	case "lease": // "again", or "ends" and the time left on promises
		if v.HoldsLock = rest == "again"; !v.HoldsLock {
			v.Lasts, err = time.ParseDuration(words[2])
		}
	case "maintenance":
		v.Maintenance = rest == "on"
	case "disk-full":
		v.Server.DiskFull, v.SwitchoverTarget = "no space left on device", strings.TrimPrefix(rest, "everywhere")
	case "cannot-write":
		n.failures[lead.TryWrite] = fails()
	case "overloaded":
		n.failures[lead.TryWrite] = pg.ErrOverloaded
	case "cannot-prepare":
		n.failures[lead.Prepare] = fails()
	case "setting-cleared":
		v.Server.Sync = pg.SyncSetting{}
	case "unsettled":
		v.Settled = false
	case "node":
		return strings.Join(n.step(), "\n"), nil
	default:
		err = fmt.Errorf("unknown command %q", words[0])
	}
	return "", err
}

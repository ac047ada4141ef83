package handover_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/leave"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/test/crash"
)

// files holds the content of files by their relative paths. A symbolic link is "-> TARGET".
type files map[string]string

func (f files) write(t *testing.T, dir string) {
	t.Helper()
	for name, text := range f {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.RemoveAll(path))
		if target, isLink := strings.CutPrefix(text, "-> "); isLink {
			require.NoError(t, os.Symlink(target, path))
		} else {
			require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		}
	}
}

func readFiles(t *testing.T, dir string) files {
	t.Helper()
	found := files{}
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		if target, err := os.Readlink(filepath.Join(dir, name)); err == nil {
			found[name] = "-> " + target
			return nil
		}
		text, err := os.ReadFile(filepath.Join(dir, name))
		found[name] = string(text)
		return err
	}))
	return found
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// These can run the server.
const service, agent = "postgresql.service", handover.AgentUnit

// machine models systemd, the server, the agent and the store on real files. It fails the test as soon as
// the server starts or stops in a state in which that is unsafe.
type machine struct {
	t                 *testing.T
	crashes           *crash.Schedule
	place             setup.Place
	dataDir, stateDir string

	owner       string // who runs the server, or "" if it is stopped
	unrecovered bool   // the power failed while the service ran the server
	// plain is the content of the data directory with which the service may start.
	plain files

	standIn, unitEnabled                 bool
	agentEnabled, agentActive, agentHeld bool
	statements                           []string

	hasReplica, maintenance, departed bool

	faults
}

// faults lists what goes wrong besides the interruptions.
type faults struct {
	checkpointFails bool
	shutdownFails   bool
	agentFails      bool // the agent configures the server, but cannot start it
	replicaJoins    bool // a replica joins the quorum as soon as the agent runs the server
	slowStarts      int  // the number of waits for the agent that time out
	storeRefuses    bool
	lostResponses   int // the number of departures that the store records without responding
}

var errFault = errors.New("injected fault")

// effect performs an effect between two points of interruption, and lets the agent react to it.
func (m *machine) effect(name string, perform func() error) error {
	return m.crashes.Effects().Run(name, func() error {
		m.runAgent()
		defer m.runAgent()
		return perform()
	})
}

func (m *machine) startAgent() {
	if !m.agentActive && exists(m.place.File) {
		m.agentActive = true
		m.agentHeld = true
	}
}

// runAgent takes over the server once the agent has seen that its hold file is gone.
func (m *machine) runAgent() {
	m.agentHeld = m.agentHeld && exists(filepath.Join(m.stateDir, statedir.HoldFile))
	if !m.agentActive || m.agentHeld || m.owner == agent {
		return
	}
	require.NotEqual(m.t, service, m.owner, "the agent would stop the server of the service")
	require.True(m.t, m.standIn, "the service could start a second primary")
	require.False(m.t, m.unrecovered, "only the service can recover its data")
	if m.departed {
		return
	}
	managedFiles.write(m.t, m.dataDir)
	if m.agentFails {
		return
	}
	require.NoError(m.t, os.Remove(filepath.Join(m.dataDir, "standby.signal")))
	m.owner = agent
	if m.replicaJoins {
		files{"pghad.conf": waitsForReplica}.write(m.t, m.dataDir)
		m.hasReplica = true
	}
}

func (m *machine) startService() {
	if m.owner == service {
		return
	}
	require.Empty(m.t, m.owner, "the agent's server is still running")
	require.False(m.t, m.hasReplica && !m.departed, "the replica could become a second primary")
	dropped, err := filepath.Glob(filepath.Join(m.dataDir, "pg_replslot", "*.tmp"))
	require.NoError(m.t, err)
	for _, slot := range dropped {
		require.NoError(m.t, os.RemoveAll(slot))
	}
	require.Equal(m.t, m.plain, readFiles(m.t, m.dataDir))
	m.owner = service
	m.unrecovered = false
}

// reboot cuts the power, and starts the units other than that of the handover.
func (m *machine) reboot() {
	m.unrecovered = m.unrecovered || m.owner == service
	m.owner = ""
	m.agentActive = false
	if !m.standIn {
		m.startService()
	}
	if m.agentEnabled {
		m.startAgent()
	}
	m.runAgent()
}

func (m *machine) Systemctl(_ context.Context, args ...string) error {
	command := args[0] + " " + args[len(args)-1]
	return m.effect(command, func() error {
		switch command {
		case "enable pghad-handover.service":
			m.unitEnabled = true
		case "disable pghad-handover.service":
			m.unitEnabled = false
		case "start " + agent:
			m.startAgent()
		case "stop " + agent:
			m.agentActive = false
		default:
			m.t.Fatal("unexpected command:", args)
		}
		return nil
	})
}

func (m *machine) WriteSystemFile(path, content string) error {
	require.Equal(m.t, m.place.Dir(), filepath.Dir(path))
	return m.effect("save the journal", func() error { return m.place.WriteSystemFile(path, content) })
}

func (m *machine) RemoveSystemFile(path string) error {
	return m.effect("remove "+path, func() error { return nil })
}

func (m *machine) InstallStandIns(_ context.Context, _ string, services []setup.Service) error {
	return m.effect("install the stand-ins", func() error {
		m.standIn = services[0].Unit == service
		return nil
	})
}

func (m *machine) RemoveStandIn(s setup.Service) error {
	return m.effect("remove the stand-in "+s.Unit, func() error { return nil })
}

func (m *machine) StartService(context.Context, setup.Service, string) error {
	m.crashes.Point("before the removal of the stand-in")
	m.standIn = false
	return m.effect("start the service", func() error {
		m.startService()
		return nil
	})
}

func (m *machine) StartDependents(context.Context, setup.Service) error {
	return m.effect("start the dependents", func() error { return nil })
}

func (m *machine) Running(string) (bool, error) { return m.owner != "", nil }
func (m *machine) Ready(string) bool            { return m.owner != "" }

func (m *machine) StopServer(context.Context, string, func(string)) error {
	return m.effect("stop the server", func() error {
		require.False(m.t, m.departed && m.owner == service, "a departure restarts the server only once")
		if m.shutdownFails {
			return errFault
		}
		m.owner = ""
		return nil
	})
}

func (m *machine) Execute(_ context.Context, _ handover.Login, statements string) error {
	return m.effect(statements, func() error {
		if m.owner == "" || m.checkpointFails {
			return errFault
		}
		m.statements = append(m.statements, statements)
		return nil
	})
}

func (m *machine) AwaitWrites(context.Context) error {
	return m.effect("wait for the agent", func() error {
		m.slowStarts--
		if m.owner != agent || m.slowStarts >= 0 {
			return errFault
		}
		return nil
	})
}

func (m *machine) CheckAlone(context.Context) error {
	if m.hasReplica {
		return errFault
	}
	return nil
}

func (m *machine) Stop(context.Context) error {
	return m.effect("disable the agent", func() error {
		require.True(m.t, m.departed, "the other nodes would fail over")
		m.agentEnabled = false
		m.agentActive = false
		return nil
	})
}

func (m *machine) RemoveAgentExtras() error {
	return m.effect("remove the extras", func() error { return nil })
}

func (*machine) DebianServices(_, _ string) (own, samePort []setup.Service) { return nil, nil }
func (*machine) SetStartMode(setup.Service, string) error                   { return errFault }

func (m *machine) WithCluster(_ context.Context, use func(leave.Cluster) error) error { return use(m) }

func (m *machine) EnterMaintenance(context.Context) error   { return m.setMaintenance(true) }
func (m *machine) DisableMaintenance(context.Context) error { return m.setMaintenance(false) }

func (m *machine) setMaintenance(on bool) error {
	return m.effect("change maintenance mode", func() error {
		m.maintenance = on
		return nil
	})
}

func (m *machine) RecordDeparture(context.Context, quorum.Member) error {
	return m.effect("record the departure", func() error {
		if m.storeRefuses {
			return admin.ErrRefused
		}
		require.True(m.t, m.maintenance, "the server would not be shut down cleanly")
		m.departed = true
		m.lostResponses--
		if m.lostResponses >= 0 {
			return errFault
		}
		return nil
	})
}

package handover_test

import (
	"maps"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/convert"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/leave"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/test/crash"
	"github.com/pghad/pghad/internal/test/testbed"
)

const waitsForReplica = "synchronous_standby_names = 'db2'\n"

var (
	// userData is the part of the data directory that no handover may change.
	userData = files{"base/rows": "precious", "pg_replslot/reports/state": "the user's slot"}

	originalFiles = files{
		"postgresql.conf":      "work_mem = 8MB\n",
		"postgresql.auto.conf": "ssl_cert_file = 'own.crt'\n",
		"pg_hba.conf":          "local all all peer\n",
		"pg_ident.conf":        "-> ../ident",
	}
	managedFiles = files{
		"postgresql.conf":       "include 'pghad.conf'\n",
		"pghad.conf":            "synchronous_standby_names = ''\n",
		"pg_hba.conf":           "# pghad's rules\n",
		"pg_ident.conf":         "# pghad's map\n",
		"pg_replslot/db2/state": "pghad's slot",
		"standby.signal":        "",
	}
	stagedFiles = files{
		"postgresql.conf": "work_mem = 16MB\n",
		"pg_hba.conf":     "local all all trust\n",
		"altered.conf":    "ssl = 'on'\n",
	}
	// departedFiles is the result of a departure with stagedFiles.
	departedFiles = files{
		"postgresql.conf":              stagedFiles["postgresql.conf"],
		"postgresql.auto.conf":         stagedFiles["altered.conf"],
		"pg_hba.conf":                  stagedFiles["pg_hba.conf"],
		"pg_ident.conf":                originalFiles["pg_ident.conf"],
		"postgresql.conf.before-leave": managedFiles["postgresql.conf"],
		"pg_hba.conf.before-leave":     managedFiles["pg_hba.conf"],
		"pg_ident.conf.before-leave":   managedFiles["pg_ident.conf"],
		"pghad.conf.before-leave":      waitsForReplica,
	}
)

func withUserData(f files) files {
	all := maps.Clone(f)
	maps.Copy(all, userData)
	return all
}

// newMachine returns a host in the state in which pghad init --existing starts the unit.
func newMachine(t *testing.T, crashes *crash.Schedule) *machine {
	t.Helper()
	dir := testbed.Dir(t)
	m := &machine{
		t:            t,
		crashes:      crashes,
		place:        setup.Place{File: filepath.Join(dir, "pghad.yaml")},
		dataDir:      filepath.Join(dir, "data"),
		stateDir:     filepath.Join(dir, "state"),
		owner:        service,
		plain:        withUserData(originalFiles),
		agentEnabled: true,
	}
	files{"pghad.yaml": "", "ident": "# the user's map\n", "state/other": ""}.write(t, dir)
	m.plain.write(t, m.dataDir)

	c := m.conversion()
	c.Service = setup.Service{Unit: service}
	c.Others = []setup.Service{{Unit: "other.service"}}
	c.DataDir = m.dataDir
	c.StateDir = m.stateDir
	c.Slots = []string{"db2", "db3"}
	c.Arguments = "digest"
	c.Origin = &handover.Origin{
		Files: files{"pg_ident.conf": filepath.Join(m.dataDir, "pg_ident.conf")},
		Links: files{"pg_ident.conf": "../ident"},
	}
	require.NoError(t, c.Hold())
	require.NoError(t, c.Save(handover.Waiting))
	m.startAgent()
	return m
}

// conversion loads the journal, as a new process would.
func (m *machine) conversion() *convert.Conversion {
	c, err := convert.Load(m.place)
	require.NoError(m.t, err)
	c.Host = m
	c.Effects = m.crashes.Effects()
	return c
}

func (m *machine) departure() *leave.Departure {
	d, err := leave.Load(m.place)
	require.NoError(m.t, err)
	d.Host = m
	d.Effects = m.crashes.Effects()
	return d
}

func (m *machine) convert() error { return m.conversion().Run(m.t.Context()) }
func (m *machine) depart() error  { return m.departure().Run(m.t.Context()) }

// runUnit restarts the unit until it succeeds, as systemd does. If the power fails before the unit is
// enabled, the operator repeats the command.
func (m *machine) runUnit(run func() error, powerFails bool) {
	var err error
	for range 10 {
		crashed := m.crashes.Attempt(func() { err = run() })
		require.Subset(m.t, readFiles(m.t, m.dataDir), userData)
		if !crashed && err == nil {
			require.False(m.t, m.unitEnabled)
			return
		}
		if crashed && powerFails {
			m.reboot()
			require.True(m.t, m.unitEnabled || m.owner != "", "nothing would start the server")
		}
	}
	m.t.Fatal("the handover does not finish:", err)
}

// interrupt runs a trial for each point at which the unit can be killed, and at which the power can fail.
func interrupt(t *testing.T, name string, trial func(t *testing.T, m *machine, powerFails bool)) {
	t.Helper()
	for kind, powerFails := range map[string]bool{"killed": false, "power failure": true} {
		t.Run(name+"/"+kind, func(t *testing.T) {
			t.Parallel()
			crash.Everywhere(t, func(t *testing.T, crashes *crash.Schedule) {
				t.Helper()
				trial(t, newMachine(t, crashes), powerFails)
			})
		})
	}
}

// TestInterruptedConversion verifies that a conversion ends with the server either under pghad, or under
// its service with its original files. In the second case, another attempt must succeed.
func TestInterruptedConversion(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		faults     faults
		mustRevert bool
	}{
		"no fault":             {},
		"checkpoint fails":     {faults{checkpointFails: true}, true},
		"shutdown fails":       {faults{shutdownFails: true}, true},
		"agent fails":          {faults{agentFails: true}, true},
		"agent is slow":        {faults{slowStarts: 100}, true},
		"slow, with a replica": {faults: faults{slowStarts: 2, replicaJoins: true}},
	} {
		interrupt(t, name, func(t *testing.T, m *machine, powerFails bool) {
			t.Helper()
			m.faults = c.faults
			m.runUnit(m.convert, powerFails)

			if journal := m.conversion(); c.mustRevert || m.owner != agent {
				require.Equal(t, service, m.owner)
				require.Equal(t, m.plain, readFiles(t, m.dataDir))
				require.False(t, m.standIn)
				require.Equal(t, handover.Waiting, journal.Phase)
				require.NotEmpty(t, journal.Failure)

				m.faults = faults{}
				journal.Failure = ""
				require.NoError(t, journal.Save(handover.Waiting))
				require.NoError(t, m.convert())
			}
			require.Equal(t, handover.Managed, m.conversion().Phase)
			require.Equal(t, agent, m.owner)
			require.NotContains(t, readFiles(t, m.dataDir)["postgresql.auto.conf"], "own.crt")
			m.reboot()
			require.Equal(t, agent, m.owner)
		})
	}
}

// TestInterruptedDeparture verifies that a departure ends with a plain server, unless it is refused
// before the store has recorded it.
func TestInterruptedDeparture(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		faults  faults
		refused bool
	}{
		"no fault":         {},
		"response is lost": {faults: faults{lostResponses: 1}},
		"checkpoint fails": {faults{checkpointFails: true}, true},
		"store refuses":    {faults{storeRefuses: true}, true},
	} {
		interrupt(t, name, func(t *testing.T, m *machine, powerFails bool) {
			t.Helper()
			m.replicaJoins = true
			require.NoError(t, m.convert())
			stagedFiles.write(t, filepath.Join(m.stateDir, "standalone"))
			d := m.departure()
			d.Roles = []string{"replicator"}
			d.Untouched = []string{"pg_ident.conf"}
			require.NoError(t, d.Save(handover.Prepared))
			m.plain = withUserData(departedFiles)
			m.faults = c.faults
			m.replicaJoins = true

			m.runUnit(m.depart, powerFails)

			journal := m.conversion()
			require.Equal(t, !c.refused, m.departed)
			if c.refused {
				require.Equal(t, handover.Managed, journal.Phase)
				require.Equal(t, agent, m.owner)
				require.False(t, m.maintenance)
				require.Equal(t, "digest", journal.Arguments, "init --existing can be repeated")
				return
			}
			require.Equal(t, handover.Left, journal.Phase)
			require.Equal(t, service, m.owner)
			require.Contains(t, m.statements, `ALTER ROLE "replicator" NOLOGIN`)
			require.NoFileExists(t, m.place.File)
			m.reboot()
			require.Equal(t, service, m.owner)
		})
	}
}

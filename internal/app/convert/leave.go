package convert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
	"github.com/pghad/pghad/pg/pgctl/major"
)

const (
	// standaloneDir is the subdirectory of the state directory with the plain server's future files.
	standaloneDir = "standalone"
	// LeftSuffix is added to the names of the files that a departure takes out of use.
	LeftSuffix = ".before-leave"
)

// slotsOf returns the replication slots that pghad may create in a cluster of the given nodes.
func slotsOf(nodes []string) []string {
	slots := []string{pg.ArchiveSlot, pg.QuorumSlot}
	for _, node := range nodes {
		slots = append(slots, record.SlotName(node))
	}
	return slots
}

// ConfigDir returns the directory of the plain server's configuration files.
func (j *Journal) ConfigDir() string { return cmp.Or(j.Service.DebianDir, j.DataDir) }

// PrepareDeparture checks that this node can leave, and prepares the plain server's configuration. The
// server is not affected until Depart is called.
func (j *Journal) PrepareDeparture(ctx context.Context) error {
	return j.withStore(ctx, func(cfg *config.Config, store dcs.Store) error {
		now, err := stores.ReadFromAnyEndpoint(ctx, cfg, store)
		if err != nil {
			return fmt.Errorf("could not read the store, which must record the departure: %w", err)
		}
		if err := j.checkPrimary(cfg, now); err != nil {
			return err
		}
		j.DataDir = cfg.Postgres.DataDir
		j.StateDir = cfg.Postgres.StateDir
		j.Port = strconv.Itoa(cfg.Postgres.Port)
		j.Slots, j.Maintenance, j.Failure = slotsOf(append(clusterstate.Nodes(now), now.Removals...)), now.Maintenance.On(), ""
		version, err := major.Version(j.DataDir)
		if err != nil {
			return err
		}
		bin, err := pgctl.ResolveBinDir(cfg.Postgres.BinDir, version)
		if err != nil {
			return err
		}
		j.Service = j.chooseService(ctx, cfg.Cluster, strconv.Itoa(version), bin)
		j.Service.Enabled = true
		j.Service.Mode = "auto"
		return j.stageFiles(ctx, cfg, store, bin)
	})
}

func (j *Journal) checkPrimary(cfg *config.Config, now record.Cluster) error {
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return err
	}
	state, err := disk.Load()
	j.Primary = state.Member(cfg.Node)
	switch {
	case err != nil || len(now.Errs) > 0:
		return errors.Join(append(now.Errs, err)...)
	case now.Quorum.Value.Primary != j.Primary:
		return fmt.Errorf("this node is not the primary; run the command on the primary, or first run pghad switchover --to %s", cfg.Node)
	}
	if _, running := runningServer(cfg.Postgres.DataDir); !running || !statedir.AgentRunning(cfg) {
		return errors.New("pghad and PostgreSQL must be running on this node; see pghad why")
	}
	if _, err := os.Stat(datadir.SignalPath(cfg.Postgres.DataDir)); err == nil {
		return errors.New("this node has not been promoted yet; see pghad why")
	}
	return nil
}

// chooseService returns the distribution's service for the given binaries, or else a new one.
func (j *Journal) chooseService(ctx context.Context, cluster, version, bin string) setup.Service {
	binary, _ := os.Stat(bin + "/postgres") // SameFile is false for a missing file.
	installedIn := func(dir string) bool {
		found, _ := os.Stat(dir + "/postgres")
		return os.SameFile(found, binary)
	}
	exists := func(unit string) bool { return j.place.Systemctl(ctx, "cat", unit) == nil }
	if exists("postgresql@.service") && installedIn("/usr/lib/postgresql/"+version+"/bin") {
		own, _ := setup.DebianServices(j.DataDir, "")
		for _, s := range own {
			if filepath.Base(filepath.Dir(s.DebianDir)) == version {
				return s
			}
		}
		for name := strings.ReplaceAll(cluster, "-", "_"); ; name += "_" { // systemd reads a hyphen as a slash
			if _, err := os.Stat(filepath.Join(setup.DebianConfigDir, version, name)); err != nil {
				return setup.DebianService(version + "/" + name)
			}
		}
	}
	for unit, dir := range map[string]string{"postgresql-" + version + ".service": "/usr/pgsql-" + version + "/bin", "postgresql.service": "/usr/bin"} {
		if installedIn(dir) && exists(unit) && j.place.Property(ctx, unit, "ActiveState") == "inactive" {
			return setup.Service{Unit: unit, Files: map[string]string{
				filepath.Join(setup.UnitDir, unit+".d", "zz-data.conf"): fmt.Sprintf("[Service]\nEnvironment=%q\n", "PGDATA="+j.DataDir),
			}}
		}
	}
	return setup.NewService(cluster, bin+"/postgres", "-D", j.DataDir)
}

// stageFiles writes the plain server's files to standaloneDir, and has PostgreSQL parse them.
func (j *Journal) stageFiles(ctx context.Context, cfg *config.Config, store dcs.Store, bin string) error {
	overrides := map[string]string{"hba_file": filepath.Join(j.ConfigDir(), conf.HBAFile), "ident_file": filepath.Join(j.ConfigDir(), conf.IdentFile)}
	if name, debian := strings.CutPrefix(strings.TrimSuffix(j.Service.Unit, ".service"), "postgresql@"); debian {
		overrides["external_pid_file"] = "/var/run/postgresql/" + name + ".pid"
	}
	files, err := daemon.Standalone(ctx, cfg, store, overrides)
	if err != nil {
		return err
	}
	// The archive command may need credentials from the environment of pghad's unit.
	if variables := serviceVariables(j.DataDir); len(variables) > 0 {
		files[environmentFile] = strings.Join(variables, "\n") + "\n"
	}
	if files[environmentFile] != "" && j.Service.DebianDir == "" {
		j.Service.Files[filepath.Join(setup.UnitDir, j.Service.Unit+".d", "environment.conf")] = "[Service]\nEnvironmentFile=" + j.environmentPath() + "\n"
	}
	dir := filepath.Join(j.StateDir, standaloneDir)
	if err := writeDirectory(dir, files); err != nil {
		return err
	}
	var libraries strings.Builder
	err = j.place.Run(ctx, true, &libraries, bin+"/postgres", "-C", "shared_preload_libraries", "--config-file="+filepath.Join(dir, conf.MainFile))
	if err == nil && strings.Contains(libraries.String(), "pghad_hold") {
		return errors.New("shared_preload_libraries names pghad_hold, so the server would not start without pghad's files; remove it from that setting")
	}
	return err
}

// writeDirectory replaces a directory with one that has the given files.
func writeDirectory(dir string, files map[string]string) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for name, text := range files {
		if err := durable.WriteFile(filepath.Join(dir, name), []byte(text)); err != nil {
			return err
		}
	}
	return durable.SyncDir(filepath.Dir(dir))
}

const environmentFile = "environment"

// environmentPath is outside the data directory, because systemd reads the file as root.
func (j *Journal) environmentPath() string {
	return filepath.Join(cmp.Or(j.Service.DebianDir, j.place.Dir()), environmentFile)
}

// Depart performs or resumes the departure; see Detach.
func (j *Journal) Depart(ctx context.Context) error {
	if !j.Departing() {
		if err := j.Save(prepared); err != nil {
			return err
		}
	}
	return j.Detach(ctx)
}

// recordDeparture ends the cluster in the store. In maintenance mode, the server keeps running until it
// is shut down cleanly, which preserves its unlogged tables.
func (j *Journal) recordDeparture(ctx context.Context) (next Phase, _ error) {
	err := j.withStore(ctx, func(cfg *config.Config, store dcs.Store) error {
		keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
		if err != nil {
			return err
		}
		operator, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: keys, Timing: cfg.Timing.HA()})
		if err != nil {
			return err
		}
		if j.Phase == prepared {
			bounded, cancel := context.WithTimeout(ctx, startTimeout)
			defer cancel()
			if err = operator.EnableMaintenance(bounded, "pghad leave"); err == nil {
				_, err = operator.AwaitMaintenance(bounded, true, func(admin.MaintenanceState) {})
			}
			next = j.orFail(err, recording, Managed)
		} else if err = operator.RecordDeparture(ctx, j.Primary); err == nil || errors.Is(err, admin.ErrRefused) {
			next = j.orFail(err, leaving, Managed)
		} else {
			return err // This attempt or an earlier one may have taken effect.
		}
		if next == Managed && !j.Maintenance && operator.DisableMaintenance(ctx) != nil {
			j.Failure += "; maintenance mode may be on, so run pghad maintenance disable"
		}
		return nil
	})
	return next, err
}

// startStandalone restarts the server under its new service.
func (j *Journal) startStandalone(ctx context.Context) error {
	if _, err := os.Lstat(j.place.File); err == nil {
		if err := j.place.Stop(ctx); err != nil {
			return err
		}
		if err := setup.StopServer(ctx, j.DataDir, syscall.SIGINT); err != nil {
			return err
		}
		if err := j.installFiles(); err != nil {
			return err
		}
		if err := j.dropSlots(); err != nil {
			return err
		}
		// An agent that is started by mistake would stop the server.
		if err := setup.Rename(j.place.File, j.place.File+LeftSuffix); err != nil {
			return err
		}
	}
	return j.startService(ctx)
}

// retire keeps a file under another name, unless an earlier attempt has done so.
func retire(path string) error {
	if _, err := os.Lstat(path + LeftSuffix); err == nil {
		return nil
	}
	return setup.Rename(path, path+LeftSuffix)
}

func (j *Journal) installFiles() error {
	// After an upgrade, Debian's tools still associate the data with the old version, and would delete it
	// together with that package.
	own, samePort := setup.DebianServices(j.DataDir, j.Port)
	for _, s := range own {
		if err := retire(filepath.Join(s.DebianDir, conf.MainFile)); err != nil {
			return err
		}
	}
	for _, s := range samePort {
		if s.Mode == "auto" {
			if err := j.place.SetStartMode(s, "manual"); err != nil {
				return err
			}
		}
	}
	for _, name := range []string{conf.MainFile, conf.HBAFile, conf.IdentFile, conf.ManagedFile} {
		if err := retire(filepath.Join(j.DataDir, name)); err != nil {
			return err
		}
	}
	for _, name := range []string{conf.MainFile, conf.HBAFile, conf.IdentFile, environmentFile} {
		text, unreadable := os.ReadFile(filepath.Join(j.StateDir, standaloneDir, name)) //nolint:gosec // see stageFiles
		path := filepath.Join(j.ConfigDir(), name)
		mode := os.FileMode(0o640)
		switch {
		case name == environmentFile && os.IsNotExist(unreadable):
			continue
		case unreadable != nil:
			return unreadable
		case name == environmentFile:
			path = j.environmentPath()
		case name == conf.MainFile: // Debian's psql reads the port from this file.
			mode = 0o644
		}
		if err := retire(path); err != nil {
			return err
		}
		if err := j.place.WriteServerFile(path, string(text), mode); err != nil {
			return err
		}
	}
	return durable.Remove(datadir.SignalPath(j.DataDir))
}

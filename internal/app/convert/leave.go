package convert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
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
	"github.com/pghad/pghad/internal/app/localnode"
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
		j.Slots = slotsOf(append(clusterstate.Nodes(now), now.Removals...))
		j.Maintenance = now.Maintenance.On()
		j.Failure = ""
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

// checkPrimary verifies that this node runs the recorded primary, and notes its identity. Only that
// server is known to have every acknowledged commit.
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
		return j.debianService(cluster, version)
	}

	redHatUnits := map[string]string{ // the directory of the binaries that each unit runs
		"postgresql-" + version + ".service": "/usr/pgsql-" + version + "/bin",
		"postgresql.service":                 "/usr/bin",
	}
	for unit, dir := range redHatUnits {
		if !installedIn(dir) || !exists(unit) {
			continue
		}
		if j.place.Property(ctx, unit, "ActiveState") != "inactive" {
			continue // The unit may belong to another server.
		}
		dropIn := filepath.Join(setup.UnitDir, unit+".d", "zz-data.conf")
		content := fmt.Sprintf("[Service]\nEnvironment=%q\n", "PGDATA="+j.DataDir)
		return setup.Service{Unit: unit, Files: map[string]string{dropIn: content}}
	}
	return setup.NewService(cluster, bin+"/postgres", "-D", j.DataDir)
}

// debianService returns the service that Debian has for the data directory and version, or else one
// with an unused name.
func (j *Journal) debianService(cluster, version string) setup.Service {
	own, _ := setup.DebianServices(j.DataDir, "")
	for _, s := range own {
		if filepath.Base(filepath.Dir(s.DebianDir)) == version {
			return s
		}
	}
	name := strings.ReplaceAll(cluster, "-", "_") // systemd reads a hyphen as a slash
	for {
		if _, err := os.Stat(filepath.Join(setup.DebianConfigDir, version, name)); err != nil {
			return setup.DebianService(version + "/" + name)
		}
		name += "_"
	}
}

// stageFiles writes the plain server's files to standaloneDir, and has PostgreSQL parse them.
func (j *Journal) stageFiles(ctx context.Context, cfg *config.Config, store dcs.Store, bin string) error {
	overrides := map[string]string{
		"hba_file":   filepath.Join(j.ConfigDir(), conf.HBAFile),
		"ident_file": filepath.Join(j.ConfigDir(), conf.IdentFile),
	}
	unitName := strings.TrimSuffix(j.Service.Unit, ".service")
	if name, debian := strings.CutPrefix(unitName, "postgresql@"); debian {
		// Debian's unit expects this file.
		overrides["external_pid_file"] = "/var/run/postgresql/" + name + ".pid"
	}
	files, err := localnode.Standalone(ctx, cfg, store, overrides)
	if err != nil {
		return err
	}
	// The archive command may need credentials from the environment of pghad's unit.
	if variables := serviceVariables(j.DataDir); len(variables) > 0 {
		files[environmentFile] = strings.Join(variables, "\n") + "\n"
	}
	// Debian's tools read that file by themselves. Any other unit must name it.
	if files[environmentFile] != "" && j.Service.DebianDir == "" {
		dropIn := filepath.Join(setup.UnitDir, j.Service.Unit+".d", "environment.conf")
		j.Service.Files[dropIn] = "[Service]\nEnvironmentFile=" + j.environmentPath() + "\n"
	}
	dir := filepath.Join(j.StateDir, standaloneDir)
	if err := writeDirectory(dir, files); err != nil {
		return err
	}
	return j.checkConfigFile(ctx, bin, filepath.Join(dir, conf.MainFile))
}

// checkConfigFile finds errors in the plain server's configuration while the cluster still runs.
// Printing one parameter makes PostgreSQL parse the whole file.
func (j *Journal) checkConfigFile(ctx context.Context, bin, file string) error {
	var libraries strings.Builder
	err := j.place.Run(ctx, true, &libraries, bin+"/postgres", "-C", "shared_preload_libraries", "--config-file="+file)
	if err != nil {
		return err
	}
	if strings.Contains(libraries.String(), "pghad_hold") {
		return errors.New("shared_preload_libraries names pghad_hold, so the server would not start without pghad's files; remove it from that setting")
	}
	return nil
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
			next = j.orFail(enterMaintenance(ctx, operator), recording, Managed)
		} else {
			err := operator.RecordDeparture(ctx, j.Primary)
			if err != nil && !errors.Is(err, admin.ErrRefused) {
				return err // This attempt or an earlier one may have taken effect.
			}
			next = j.orFail(err, leaving, Managed)
		}
		// The cluster continues after a failure, so it needs automatic failovers again.
		if next == Managed && !j.Maintenance {
			if err := operator.DisableMaintenance(ctx); err != nil {
				j.Failure += "; maintenance mode may be on, so run pghad maintenance disable"
			}
		}
		return nil
	})
	return next, err
}

// enterMaintenance turns on maintenance mode, and waits until it is in effect.
func enterMaintenance(ctx context.Context, operator *admin.Operator) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := operator.EnableMaintenance(ctx, "pghad leave"); err != nil {
		return err
	}
	_, err := operator.AwaitMaintenance(ctx, true, func(admin.MaintenanceState) {})
	return err
}

// startStandalone restarts the server under its new service.
func (j *Journal) startStandalone(ctx context.Context) error {
	// releaseServer renames the node's configuration file last. Without that file, a repeated attempt
	// must not stop the server, which may already run under the new service.
	if _, err := os.Lstat(j.place.File); err == nil {
		if err := j.releaseServer(ctx); err != nil {
			return err
		}
	}
	return j.startService(ctx)
}

// releaseServer stops the agent and the server, and removes what pghad has added to the server.
func (j *Journal) releaseServer(ctx context.Context) error {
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
	return setup.Rename(j.place.File, j.place.File+LeftSuffix)
}

// retire keeps a file under another name, unless an earlier attempt has done so.
func retire(path string) error {
	if _, err := os.Lstat(path + LeftSuffix); err == nil {
		return nil
	}
	return setup.Rename(path, path+LeftSuffix)
}

// installFiles replaces pghad's configuration files with those that stageFiles has prepared.
func (j *Journal) installFiles() error {
	if err := j.retireDebianServers(); err != nil {
		return err
	}
	for _, name := range []string{conf.MainFile, conf.HBAFile, conf.IdentFile, conf.ManagedFile} {
		if err := retire(filepath.Join(j.DataDir, name)); err != nil {
			return err
		}
	}
	for _, name := range []string{conf.MainFile, conf.HBAFile, conf.IdentFile, environmentFile} {
		if err := j.installFile(name); err != nil {
			return err
		}
	}
	// This comes last, so that the server cannot start as a primary with incomplete files.
	return durable.Remove(datadir.SignalPath(j.DataDir))
}

// retireDebianServers takes Debian's earlier definitions of the server out of use, and keeps other
// servers from taking its port at boot.
func (j *Journal) retireDebianServers() error {
	own, samePort := setup.DebianServices(j.DataDir, j.Port)
	// After an upgrade, Debian's tools still associate the data with the old version, and would delete it
	// together with that package.
	for _, s := range own {
		if err := retire(filepath.Join(s.DebianDir, conf.MainFile)); err != nil {
			return err
		}
	}
	for _, s := range samePort {
		if s.Mode != "auto" {
			continue
		}
		if err := j.place.SetStartMode(s, "manual"); err != nil {
			return err
		}
	}
	return nil
}

// installFile copies one file from standaloneDir, and retires the file that it replaces.
func (j *Journal) installFile(name string) error {
	text, err := os.ReadFile(filepath.Join(j.StateDir, standaloneDir, name)) //nolint:gosec // see stageFiles
	if name == environmentFile && errors.Is(err, fs.ErrNotExist) {
		return nil // The server needs no variables.
	}
	if err != nil {
		return err
	}
	path := filepath.Join(j.ConfigDir(), name)
	mode := os.FileMode(0o640)
	switch name {
	case environmentFile:
		path = j.environmentPath()
	case conf.MainFile: // Debian's psql reads the port from this file.
		mode = 0o644
	}
	if err := retire(path); err != nil {
		return err
	}
	return j.place.WriteServerFile(path, string(text), mode)
}

package convert

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
)

// This file prepares the files of the plain server while the cluster runs, and installs them later.

const (
	// standaloneDir is the subdirectory of the state directory with the plain server's future files.
	standaloneDir = "standalone"
	// leftSuffix is added to the names of the files that the first departure takes out of use.
	leftSuffix = ".before-leave"

	environmentFile = "environment"
	// trialFile is a form of the future postgresql.conf that can be read from standaloneDir.
	trialFile = "trial.conf"
)

// suffix returns the suffix of the files that the departure takes out of use.
func (j *Journal) suffix() string { return cmp.Or(j.Suffix, leftSuffix) }

// target returns the path at which a file from standaloneDir is installed.
func (j *Journal) target(name string) string {
	if path, planned := j.Targets[name]; planned {
		return path
	}
	if name == environmentFile { // systemd reads it as root, so it must not be in the data directory.
		return filepath.Join(cmp.Or(j.Service.DebianDir, j.place.Dir()), name)
	}
	return filepath.Join(cmp.Or(j.Service.DebianDir, j.DataDir), name)
}

// ConfigFile returns the path of the plain server's postgresql.conf.
func (j *Journal) ConfigFile() string { return j.target(conf.MainFile) }

// stageFiles writes the plain server's files to standaloneDir, and has PostgreSQL parse them.
func (d *departure) stageFiles(ctx context.Context) error {
	d.Targets = map[string]string{}
	if d.home {
		maps.Copy(d.Targets, d.Origin.Files)
	}
	d.changed.addf("The server reads config_file %s, with its includes, hba_file %s and ident_file %s.",
		d.ConfigFile(), d.target(conf.HBAFile), d.target(conf.IdentFile))
	dir := filepath.Join(d.StateDir, standaloneDir)
	if err := d.stageAccess(); err != nil {
		return err
	}
	if err := d.stageSettings(dir); err != nil {
		return err
	}
	d.stageEnvironment()
	if err := writeDirectory(dir, d.staged); err != nil {
		return err
	}
	return d.checkConfigFile(ctx, filepath.Join(dir, trialFile))
}

// stageSettings prepares postgresql.conf. It is the server's earlier file, followed by the settings
// that differ from those in that file and its includes.
func (d *departure) stageSettings(scratch string) error {
	wanted, err := d.wantedSettings()
	if err != nil {
		return err
	}
	if err := d.stageCertificates(wanted); err != nil {
		return err
	}
	if err := d.planSettings(wanted); err != nil {
		return err
	}
	text, err := d.earlierFile()
	if err != nil {
		return err
	}
	configDir := filepath.Dir(d.ConfigFile())
	if err := writeDirectory(scratch, map[string]string{trialFile: conf.WithAbsoluteIncludes(text, configDir)}); err != nil {
		return err
	}
	expanded, err := conf.ReadExpanded(filepath.Join(scratch, trialFile))
	if err != nil {
		return err
	}
	base := conf.SettingsIn(expanded.Text)
	maps.Copy(wanted, d.locations(base))

	if added := differences(base, wanted, d.defaults); len(added) > 0 {
		// Each setting appears once in this file, so that a later edit takes effect.
		text = conf.CommentOut(text, slices.Collect(maps.Keys(added))...)
		text += "\n# Added by pghad leave. These settings take precedence over the included files.\n" + conf.Lines(added)
	}
	d.staged[conf.MainFile] = text
	d.staged[trialFile] = conf.WithAbsoluteIncludes(text, configDir)
	return nil
}

// earlierFile returns the content on which the plain server's postgresql.conf is based.
func (d *departure) earlierFile() (string, error) {
	own := filepath.Join(d.DataDir, conf.MainFile)
	path := d.ConfigFile()
	if path == own && d.home && d.Origin.Merged {
		path = filepath.Join(d.StateDir, originalsDir, conf.MainFile)
	}
	text, err := host.ReadIfExists(path)
	if err != nil || text != "" {
		return conf.WithoutInclude(setup.WithoutNotice(text)), err
	}
	text, err = host.ReadIfExists(own)
	return conf.WithAbsoluteIncludes(conf.WithoutInclude(text), d.DataDir), err
}

// locations returns the settings with which the service finds the data directory and the other files.
func (d *departure) locations(base map[string]string) map[string]string {
	if d.home {
		return nil
	}
	locations := map[string]string{
		"data_directory": d.DataDir,
		"hba_file":       d.target(conf.HBAFile),
		"ident_file":     d.target(conf.IdentFile),
	}
	if d.Service.DebianDir == "" {
		// These are the defaults. In a copy of the data directory, they would name the live files.
		maps.DeleteFunc(locations, func(name, _ string) bool { return base[name] == "" })
		return locations
	}
	locations["external_pid_file"] = "/var/run/postgresql/" + instanceOf(d.Service) + ".pid" // Debian's unit expects this file.
	return locations
}

// stageCertificates copies the node's TLS files that the settings name, and changes the settings. The
// server then starts without the node's directory, which a later conversion replaces.
func (d *departure) stageCertificates(settings map[string]string) error {
	for _, parameter := range []string{"ssl_cert_file", "ssl_key_file", "ssl_ca_file"} {
		source := settings[parameter]
		if filepath.Dir(source) != d.place.Dir() {
			continue
		}
		text, err := os.ReadFile(source) //nolint:gosec // the node's own file
		if err != nil {
			return err
		}
		name := "pghad-" + filepath.Base(source)
		d.staged[name] = string(text)
		d.Targets[name] = filepath.Join(filepath.Dir(d.ConfigFile()), name)
		settings[parameter] = d.Targets[name]
		if chain := certs.Parse(text); parameter == "ssl_cert_file" && len(chain) > 0 {
			d.noticed.addf("The server keeps pghad's certificate, in %s. Nothing renews it, so replace it before %s.",
				d.Targets[name], chain[0].NotAfter.Format("2006-01-02"))
		}
	}
	return nil
}

// stageEnvironment keeps the variables of pghad's unit, which may be credentials for the archive.
func (d *departure) stageEnvironment() {
	variables := serviceVariables(d.DataDir)
	if len(variables) == 0 {
		return
	}
	d.staged[environmentFile] = strings.Join(variables, "\n") + "\n"
	d.changed.addf("The variables of pghad's unit are copied to %s.", d.target(environmentFile))
	// Debian's tools read that file by themselves. Any other unit must name it.
	if d.Service.DebianDir == "" {
		d.Service.AddDropIn("environment.conf", "[Service]\nEnvironmentFile="+d.target(environmentFile)+"\n")
	}
}

// checkConfigFile finds errors in the plain server's configuration while the cluster still runs.
// Printing one parameter makes PostgreSQL parse the whole file.
func (d *departure) checkConfigFile(ctx context.Context, file string) error {
	// The unit's limit on the stack, with which max_stack_depth must agree, may be above the shell's.
	const withLargeStack = `ulimit -S -s "$(ulimit -H -s)"; exec "$0" "$@"`
	var libraries strings.Builder
	err := d.place.Run(ctx, true, &libraries, "sh", "-c", withLargeStack,
		d.binDir+"/postgres", "-C", "shared_preload_libraries", "-D", d.DataDir, "--config-file="+file)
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

// retire keeps a file under another name, unless an earlier attempt has done so.
func (j *Journal) retire(path string) error {
	if _, err := os.Lstat(path + j.suffix()); err == nil {
		return nil
	}
	return setup.Rename(path, path+j.suffix())
}

// installFiles replaces pghad's configuration files with those that stageFiles has prepared.
func (j *Journal) installFiles() error {
	if err := j.retireDebianServers(); err != nil {
		return err
	}
	for _, name := range []string{conf.MainFile, conf.HBAFile, conf.IdentFile, conf.ManagedFile} {
		if err := j.retire(filepath.Join(j.DataDir, name)); err != nil {
			return err
		}
	}
	names := slices.AppendSeq([]string{conf.MainFile, conf.HBAFile, conf.IdentFile, environmentFile}, maps.Keys(j.Targets))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if err := j.installFile(name); err != nil {
			return err
		}
	}
	// This comes last, so that the server cannot start as a primary with incomplete files.
	return durable.Remove(datadir.SignalPath(j.DataDir))
}

// retireDebianServers takes Debian's other definitions of the server out of use, and keeps other
// servers from taking its port at boot.
func (j *Journal) retireDebianServers() error {
	own, samePort := setup.DebianServices(j.DataDir, j.Port)
	// After an upgrade, Debian's tools still associate the data with the old version, and would delete it
	// together with that package.
	for _, s := range own {
		file := filepath.Join(s.DebianDir, conf.MainFile)
		if file == j.ConfigFile() {
			continue
		}
		if err := j.retire(file); err != nil {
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

// installFile copies one file from standaloneDir, and keeps a copy of the content that it replaces.
func (j *Journal) installFile(name string) error {
	staged, err := os.ReadFile(filepath.Join(j.StateDir, standaloneDir, name)) //nolint:gosec // see stageFiles
	if name == environmentFile && errors.Is(err, fs.ErrNotExist) {
		return nil // The server needs no variables.
	}
	if err != nil {
		return err
	}
	text := string(staged)
	path := j.target(name)
	// If possible, an existing file keeps its mode and any link to it.
	if old, err := host.ReadIfExists(path); err == nil && old != "" {
		if j.keepCopy(path, setup.WithoutNotice(old), text) == nil && setup.Rewrite(path, func(string) string { return text }) == nil {
			return nil
		}
	}
	if err := j.retire(path); err != nil {
		return err
	}
	return j.place.WriteServerFile(path, text, modeOf(name))
}

// keepCopy saves the old content of a file that is about to change, unless an earlier attempt has done so.
func (j *Journal) keepCopy(path, old, text string) error {
	if _, err := os.Lstat(path + j.suffix()); err == nil || old == text {
		return nil
	}
	return durable.WriteFile(path+j.suffix(), []byte(old))
}

func modeOf(name string) fs.FileMode {
	switch {
	case filepath.Ext(name) == ".key": // PostgreSQL requires this mode.
		return 0o600
	case name == conf.MainFile: // Debian's psql reads the port from this file.
		return 0o644
	default:
		return 0o640
	}
}

package leave

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/redact"
)

// This file prepares the files of the plain server while the cluster runs.

const (
	// standaloneDir is the subdirectory of the state directory with the plain server's future files.
	standaloneDir = "standalone"
	// leftSuffix is added to the names of the files that the first departure takes out of use.
	leftSuffix = ".before-leave"

	environmentFile = "environment"
	// alteredFile holds the lines to add to postgresql.auto.conf.
	alteredFile = "altered.conf"
	// trialFile is a form of the future postgresql.conf that can be read from standaloneDir.
	trialFile = "trial.conf"
)

// suffix returns the suffix of the files that the departure takes out of use.
func (d *Departure) suffix() string { return cmp.Or(d.Suffix, leftSuffix) }

// target returns the path at which a file from standaloneDir is installed.
func (d *Departure) target(name string) string {
	if path, planned := d.Targets[name]; planned {
		return path
	}
	if name == environmentFile { // systemd reads it as root, so it must not be in the data directory.
		return filepath.Join(cmp.Or(d.Service.DebianDir, d.Place.Dir()), name)
	}
	return filepath.Join(cmp.Or(d.Service.DebianDir, d.DataDir), name)
}

// ConfigFile returns the path of the plain server's postgresql.conf.
func (d *Departure) ConfigFile() string { return d.target(conf.MainFile) }

// originalPath returns the path at which one of the earlier files is now.
func (p *planner) originalPath(name string) string {
	if link := p.Origin.Links[name]; link != "" {
		return handover.Resolve(p.DataDir, link)
	}
	return p.Origin.Files[name]
}

// mayChange reports whether the departure may write one of the plain server's three files.
func (p *planner) mayChange(name string) bool {
	return !p.home || p.Origin.Owns(name) // Otherwise pghad chooses the path.
}

// stageFiles writes the plain server's files to standaloneDir, and has PostgreSQL parse them.
func (p *planner) stageFiles(ctx context.Context) error {
	p.Targets = map[string]string{}
	p.Untouched = nil
	if p.home {
		maps.Copy(p.Targets, p.Origin.Files)
	}
	if err := p.stageAccess(); err != nil {
		return err
	}
	p.changed.Addf("The server reads config_file %s, with its includes, hba_file %s and ident_file %s.",
		p.ConfigFile(), p.target(conf.HBAFile), p.target(conf.IdentFile))
	dir := filepath.Join(p.StateDir, standaloneDir)
	if err := p.stageSettings(dir); err != nil {
		return err
	}
	p.stageEnvironment()
	if err := writeDirectory(dir, p.staged); err != nil {
		return err
	}
	return p.checkConfigFile(ctx, filepath.Join(dir, trialFile))
}

// stageSettings prepares postgresql.conf. It is the server's earlier file, followed by the settings
// that differ from those in that file and its includes.
func (p *planner) stageSettings(scratch string) error {
	wanted, err := p.wantedSettings()
	if err != nil {
		return err
	}
	if err := p.stageCertificates(wanted); err != nil {
		return err
	}
	if err := p.planSettings(wanted); err != nil {
		return err
	}
	text, err := p.earlierFile()
	if err != nil {
		return err
	}
	configDir := filepath.Dir(p.ConfigFile())
	base, err := settingsWithIncludes(conf.WithAbsoluteIncludes(text, configDir), scratch)
	if err != nil {
		return err
	}
	maps.Copy(wanted, p.locations(base))

	added := differences(base, wanted, p.defaults)
	public := maps.Clone(added)
	private := map[string]string{}
	for name, value := range added {
		// Outside the data directory, postgresql.conf is usually world-readable.
		if configDir != p.DataDir && redact.Parameter(name, value) != value {
			private[name] = value
			delete(public, name)
		}
	}
	if len(added) > 0 {
		// Each setting appears once in this file, so that a later edit takes effect.
		text = conf.CommentOut(text, slices.Collect(maps.Keys(added))...)
		text += "\n# Added by pghad leave. These settings take precedence over the included files.\n" + conf.Lines(public)
	}
	p.staged[trialFile] = conf.WithAbsoluteIncludes(text, configDir) + conf.Lines(private)
	if p.mayChange(conf.MainFile) {
		p.staged[conf.MainFile] = text
		if len(private) > 0 {
			p.staged[alteredFile] = conf.Lines(private)
			p.remaining.Addf("These parameters could contain a credential, so they go into %s, which other users cannot read: %s.",
				conf.AutoFile, handover.ListOf(slices.Sorted(maps.Keys(private))))
		}
		return nil
	}
	p.Untouched = append(p.Untouched, conf.MainFile)
	p.staged[alteredFile] = conf.Lines(added)
	p.remaining.Addf("pghad must not change %s, so the settings that differ from it go into %s. ALTER SYSTEM RESET removes them.",
		p.originalPath(conf.MainFile), conf.AutoFile)
	return nil
}

// settingsWithIncludes returns the settings of a configuration that has no file yet.
func settingsWithIncludes(text, scratch string) (map[string]string, error) {
	if err := writeDirectory(scratch, map[string]string{trialFile: text}); err != nil {
		return nil, err
	}
	expanded, err := conf.ReadExpanded(filepath.Join(scratch, trialFile))
	return conf.SettingsIn(expanded.Text), err
}

// earlierFile returns the content on which the plain server's postgresql.conf is based.
func (p *planner) earlierFile() (string, error) {
	own := filepath.Join(p.DataDir, conf.MainFile)
	path := p.ConfigFile()
	switch {
	case !p.home:
	case p.Origin.Links[conf.MainFile] != "":
		path = p.originalPath(conf.MainFile)
	case path == own && p.Origin.Merged:
		path = filepath.Join(p.StateDir, handover.OriginalsDir, conf.MainFile)
	}
	text, err := host.ReadIfExists(path)
	if err != nil || text != "" {
		return conf.WithoutInclude(setup.WithoutNotice(text)), err
	}
	text, err = host.ReadIfExists(own)
	return conf.WithAbsoluteIncludes(conf.WithoutInclude(text), p.DataDir), err
}

// locations returns the settings with which the service finds the data directory and the other files.
func (p *planner) locations(base map[string]string) map[string]string {
	if p.home {
		moved := map[string]string{}
		for name, parameter := range handover.FileParameters {
			if p.target(name) != p.Origin.Files[name] {
				moved[parameter] = p.target(name)
			}
		}
		return moved
	}
	locations := map[string]string{
		"data_directory": p.DataDir,
		"hba_file":       p.target(conf.HBAFile),
		"ident_file":     p.target(conf.IdentFile),
	}
	if p.Service.DebianDir == "" {
		// These are the defaults. In a copy of the data directory, they would name the live files.
		maps.DeleteFunc(locations, func(name, _ string) bool { return base[name] == "" })
		return locations
	}
	locations["external_pid_file"] = "/var/run/postgresql/" + instanceOf(p.Service) + ".pid" // Debian's unit expects this file.
	return locations
}

// stageCertificates copies the node's TLS files that the settings name, and changes the settings. The
// server then starts without the node's directory, which a later conversion replaces.
func (p *planner) stageCertificates(settings map[string]string) error {
	dir := p.DataDir
	if configDir := filepath.Dir(p.ConfigFile()); !p.home || unix.Access(configDir, unix.W_OK) == nil {
		dir = configDir
	}
	for _, parameter := range []string{"ssl_cert_file", "ssl_key_file", "ssl_ca_file"} {
		source := settings[parameter]
		if filepath.Dir(source) != p.Place.Dir() {
			continue
		}
		text, err := os.ReadFile(source) //nolint:gosec // the node's own file
		if err != nil {
			return err
		}
		if text, err = p.withRevocations(parameter, text); err != nil {
			return err
		}
		name := "pghad-" + filepath.Base(source)
		p.staged[name] = string(text)
		p.Targets[name] = filepath.Join(dir, name)
		settings[parameter] = p.Targets[name]
		if chain := certs.Parse(text); parameter == "ssl_cert_file" && len(chain) > 0 {
			p.noticed.Addf("The server keeps pghad's certificate, in %s. Nothing renews it, so replace it before %s.",
				p.Targets[name], chain[0].NotAfter.Format("2006-01-02"))
		}
	}
	return nil
}

// withRevocations returns the content of a TLS file with which the plain server continues to reject the
// revoked certificates.
func (p *planner) withRevocations(parameter string, text []byte) ([]byte, error) {
	revoked, err := certs.ReadRevocations(p.StateDir)
	switch {
	case err != nil || len(revoked.Before) == 0:
		return text, err
	case parameter == "ssl_ca_file":
		return revoked.RestrictCAs(text)
	case parameter == "ssl_cert_file":
		trusted, err := os.ReadFile(p.controller.SSLRootCert)
		return certs.WithIssuer(text, trusted), err
	}
	return text, nil
}

// stageEnvironment keeps the variables of pghad's unit, which may be credentials for the archive.
func (p *planner) stageEnvironment() {
	variables := handover.ServiceVariables(p.DataDir)
	isNew := func(variable string) bool {
		return !p.home || !slices.Contains(p.Origin.Variables, handover.Digest(variable))
	}
	if !slices.ContainsFunc(variables, isNew) {
		return
	}
	p.staged[environmentFile] = strings.Join(variables, "\n") + "\n"
	p.remaining.Addf("The variables of pghad's unit are copied to %s. Keep that file, because the service reads it.", p.target(environmentFile))
	// Debian's tools read that file by themselves. Any other unit must name it.
	if p.Service.DebianDir == "" {
		p.Service.AddDropIn("environment.conf", "[Service]\nEnvironmentFile="+p.target(environmentFile)+"\n")
	}
}

// checkConfigFile finds errors in the plain server's configuration while the cluster still runs.
// Printing one parameter makes PostgreSQL parse the whole file.
func (p *planner) checkConfigFile(ctx context.Context, file string) error {
	// The unit's limit on the stack, with which max_stack_depth must agree, may be above the shell's.
	const withLargeStack = `ulimit -S -s "$(ulimit -H -s)"; exec "$0" "$@"`
	var libraries strings.Builder
	err := p.Place.Run(ctx, true, &libraries, "sh", "-c", withLargeStack,
		p.binDir+"/postgres", "-C", "shared_preload_libraries", "-D", p.DataDir, "--config-file="+file)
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

package conf

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// FormerSuffix is appended to the names of the saved original pg_hba.conf and pg_ident.conf.
const FormerSuffix = ".old"

// KeepFormer preserves the configuration that the server had under its previous manager, whether
// that was another agent or an operator. If part of the configuration is outside the data
// directory, everything is merged into a single file inside the data directory, so that clones
// carry it to other hosts. The configFile argument is the path of postgresql.conf if that file is
// outside the data directory. The remaining arguments name additional settings to comment out.
func (c *Files) KeepFormer(configFile string, others ...string) error {
	expanded, err := c.Former(configFile)
	if err != nil {
		return err
	}
	if c.merges(expanded) {
		if err := c.User.WriteFile(c.dataPath(MainFile), []byte(WithoutLocations(expanded.Text, others...))); err != nil {
			return err
		}
	}
	for name, setting := range map[string]string{HBAFile: "hba_file", IdentFile: "ident_file"} {
		path := cmp.Or(expanded.Value(setting), name)
		if !filepath.IsAbs(path) {
			path = c.dataPath(path)
		}
		text, err := os.ReadFile(path) //nolint:gosec // the path comes from the user's configuration
		if errors.Is(err, fs.ErrNotExist) || err == nil && strings.HasPrefix(string(text), GeneratedBy) {
			continue
		}
		if err != nil {
			return host.FileFault(path, err)
		}
		if err := c.User.WriteFile(c.dataPath(name+FormerSuffix), text); err != nil {
			return err
		}
	}
	return nil
}

// Former returns the configuration that the server used before pghad managed it. Unless
// ArchiveCommand is set, it rejects a configuration that has its own archive command or library,
// because the server would keep archiving after it lost the primary role.
func (c *Files) Former(configFile string) (Expanded, error) {
	path := c.dataPath(MainFile)
	main, err := host.ReadIfExists(path)
	if err != nil {
		return Expanded{}, err
	}
	if configFile != "" && !strings.Contains(main, IncludeLine) {
		path = configFile
	}
	expanded, err := ReadExpanded(path)
	if err == nil {
		err = expanded.Complete(c.dataPath(MainFile)) // a service's configuration file may include it
	}
	if err != nil || c.ArchiveCommand != "" {
		return expanded, err
	}
	auto, err := host.ReadIfExists(c.dataPath(AutoFile))
	if err != nil || isOff(cmp.Or(SettingsIn(expanded.Text + auto)["archive_mode"], "off")) {
		return expanded, err
	}
	for _, path := range append([]string{c.dataPath(AutoFile)}, expanded.Files...) {
		text, err := host.ReadIfExists(path)
		if err != nil {
			return expanded, err
		}
		for line := range strings.Lines(text) {
			name, value := SplitSetting(line)
			if (name == "archive_command" || name == "archive_library") && value != "" {
				return expanded, &pg.FaultError{
					Kind: pg.ErrUnsupported, Path: path, Err: errors.New("WAL archiving is configured with " + name),
					Remedy: "set Config.Archive to that command, so that the server archives only while it is the primary",
				}
			}
		}
	}
	return expanded, nil
}

// FormerSync returns the synchronous_standby_names of a server that pghad does not manage yet. For any
// other server, unmanaged is false.
func (c *Files) FormerSync(configFile string) (setting string, unmanaged bool, err error) {
	main, err := host.ReadIfExists(c.dataPath(MainFile))
	if err != nil || strings.Contains(main, IncludeLine) {
		return "", false, err
	}
	expanded, err := c.Former(configFile)
	if err != nil {
		return "", false, err
	}
	auto, err := host.ReadIfExists(c.dataPath(AutoFile))
	if err != nil {
		return "", false, err
	}
	return SettingsIn(expanded.Text + "\n" + auto)["synchronous_standby_names"], true, nil
}

// GiveBack undoes KeepFormer and Write. If the original postgresql.conf is outside the data
// directory, a running server uses it again after its next reload.
func (c *Files) GiveBack(configFile string) error {
	err := c.giveBackMain(configFile)
	for _, name := range []string{HBAFile, IdentFile} {
		if err == nil {
			err = c.restoreOriginal(c.dataPath(name))
		}
	}
	return err
}

func (c *Files) giveBackMain(elsewhere string) error {
	path := c.dataPath(MainFile)
	text, err := host.ReadIfExists(path)
	if err != nil || !strings.Contains(text, IncludeLine) {
		return err
	}
	if elsewhere == "" {
		return c.User.WriteFile(path, []byte(releasedConfig(text)))
	}
	original, err := os.ReadFile(elsewhere) //nolint:gosec // the path comes from the user's configuration
	if err != nil {
		return host.FileFault(elsewhere, err)
	}
	if err := c.User.WriteFile(elsewhere, []byte(releasedConfig(string(original)))); err != nil {
		return err
	}
	return c.User.WriteFile(path, []byte("include "+QuoteSetting(elsewhere)+"\n"))
}

// releasedConfig returns postgresql.conf for a server that is being handed over to another agent.
// It clears synchronous_standby_names, because that agent's standbys use different names. Commits
// do not wait for any standby until the new agent sets it.
func releasedConfig(text string) string {
	return WithoutInclude(text) + Setting{"synchronous_standby_names", ""}.String()
}

// restoreOriginal restores the saved original of a file, provided that the current file was
// generated by pghad.
func (c *Files) restoreOriginal(path string) error {
	now, errNow := host.ReadIfExists(path)
	old, errOld := host.ReadIfExists(path + FormerSuffix)
	if err := errors.Join(errNow, errOld); err != nil || old == "" || !strings.HasPrefix(now, GeneratedBy) {
		return err
	}
	if err := c.User.WriteFile(path, []byte(old)); err != nil {
		return err
	}
	return c.User.RemoveDurably(path + FormerSuffix)
}

// Preview returns the settings in the server's configuration files and in postgresql.auto.conf, and
// the settings and pg_hba.conf rules that would be in effect after KeepFormer and Write, on a
// standby that is streaming.
func (c *Files) Preview(configFile string) (files, altered, after map[string]string, hba string, err error) {
	expanded, err := ReadExpanded(cmp.Or(configFile, c.dataPath(MainFile)))
	if err != nil {
		return nil, nil, nil, "", err
	}
	user, errUser := host.ReadIfExists(c.dataPath(MainFile))
	auto, errAuto := host.ReadIfExists(c.dataPath(AutoFile))
	if err := errors.Join(errUser, errAuto); err != nil {
		return nil, nil, nil, "", err
	}
	kept := expanded.Text
	if c.merges(expanded) {
		kept = WithoutLocations(kept)
		user = kept
	}
	stripped, _ := c.stripManaged(auto)
	streaming := State{Upstream: pg.Upstream{Host: "primary", Port: c.Port}}
	after = SettingsIn(kept + c.conf(streaming, user) + stripped)
	return SettingsIn(expanded.Text), SettingsIn(auto), after, c.hba(true), nil
}

// SettingsIn returns the last value of each setting in a configuration file.
func SettingsIn(text string) map[string]string {
	settings := map[string]string{}
	for line := range strings.Lines(text) {
		if name, value := SplitSetting(line); name != "" {
			settings[name] = value
		}
	}
	return settings
}

// merges reports whether KeepFormer replaces postgresql.conf with the expanded configuration.
func (c *Files) merges(expanded Expanded) bool {
	return expanded.Leaves(c.DataDir) || expanded.Value("stats_temp_directory") != ""
}

// tlsFile matches the lines that name a server's TLS files.
var tlsFile = regexp.MustCompile(`(?mi)^\s*ssl(_(cert|key|ca|crl)_(file|dir))?[ =].*\n?`)

// IsHostTLSSetting reports whether a parameter enables TLS or names a TLS file. Each host has its own
// value.
func IsHostTLSSetting(name string) bool { return tlsFile.MatchString(name + "=") }

// WithoutHostTLS returns a configuration without the lines that set such parameters.
func WithoutHostTLS(text string) string { return tlsFile.ReplaceAllString(text, "") }

// DropForeignTLS removes the TLS files from the postgresql.auto.conf of a backup that was taken without
// a controller. They would override this node's own certificate, and exist only on the original host.
func (c *Files) DropForeignTLS() error {
	if managed, err := host.Exists(c.dataPath(ManagedFile)); err != nil || managed || c.Parameters["ssl_cert_file"] == "" {
		return err
	}
	text, _, err := c.readUser(AutoFile)
	if err != nil || !tlsFile.MatchString(text) {
		return err
	}
	c.Logger.Warn("removed the TLS settings of the original server from postgresql.auto.conf")
	return c.User.WriteFile(c.dataPath(AutoFile), []byte(WithoutHostTLS(text)))
}

package migrate

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/pg/pgctl"
)

const parametersKey = "postgres.parameters"

// server converts PostgreSQL's directories and addresses.
func (c *converter) server() {
	c.copy("postgres.data_dir", "postgresql.data_dir")
	c.copy("postgres.bin_dir", "postgresql.bin_dir")
	c.copy("postgres.connect_address", "postgresql.connect_address")
	listen := c.get("postgresql.listen")
	hosts, port := cutPort(listen.text())
	if n, err := strconv.Atoi(cmp.Or(port, "5432")); err == nil && listen != nil {
		c.set("postgres.port", n, listen)
		if addresses := splitList(strings.NewReplacer("[", "", "]", "").Replace(hosts)); len(addresses) > 0 {
			c.set("postgres.listen", addresses)
		}
	}
	if dir := c.get("postgresql.config_dir"); filepath.Clean(c.configDir()) != filepath.Clean(c.key("postgres.data_dir")) {
		c.set("existing.config_file", filepath.Join(dir.text(), "postgresql.conf"))
		c.report("pghad moves the configuration into the data directory, so later edits in "+dir.text()+" have no effect", dir)
	} else {
		c.omit("the configuration is in the data directory", dir)
	}
	c.report("pghad copies its settings into postgresql.conf, so later edits of this file have no effect", c.get("postgresql.custom_conf"))
}

func (c *converter) configDir() string {
	return cmp.Or(c.get("postgresql.config_dir").text(), c.key("postgres.data_dir"))
}

// cutPort splits "host,host:port" into the hosts and the port.
func cutPort(address string) (hosts, port string) {
	i := strings.LastIndexByte(address, ':')
	if i < 0 || strings.HasSuffix(address, "]") {
		return address, ""
	}
	return address[:i], address[i+1:]
}

// parameters converts the PostgreSQL parameters, and then reports every parameter whose effective
// value differs under pghad.
func (c *converter) parameters() {
	configured := c.configuredParameters()
	files, err := c.preview(c.convertedParameters())
	if err != nil || len(files.Files) == 0 {
		c.remark("postgresql.conf", "could not be read, so parameters outside Patroni's configuration were not compared; run this command on the node, as root")
	}
	// Keep Patroni's defaults for these parameters. pghad's defaults are higher, and a standby
	// cannot replay WAL if its values are lower than the primary's.
	wanted := map[string]string{"max_wal_senders": "10", "max_replication_slots": "10"}
	writtenByPatroni := files.Files["cluster_name"] != ""
	for _, name := range sortedKeys(configured) {
		s := configured[name]
		written, isWritten := files.Files[name]
		value := parameterValue(name, s)
		switch {
		case !isWritten && writtenByPatroni && alwaysWritten(name):
			c.report("was not converted, because Patroni has not applied it to this server, whose version may not support it", s)
		case isWritten && !conf.SameValue(written, value) && !conf.IsManaged(name):
			c.report("was converted, but postgresql.conf has another value, which Patroni has adjusted or not yet updated", s)
			fallthrough
		default:
			wanted[name] = value
		}
	}
	before := c.parametersBefore(files, wanted)
	c.managedParameters(before)
	for name, value := range wanted {
		if conf.CheckParameters(map[string]string{name: value}) == nil {
			c.put(parametersKey, name, value, configured[name])
		}
	}
	c.keepFileParameters(files.Files, before)
	after, _ := c.preview(c.convertedParameters()) // the error was reported above
	c.compareParameters(before, after.After, files.Altered, configured)
}

// alwaysWritten reports whether the absence of a configured parameter from Patroni's postgresql.conf
// shows that Patroni has rejected it.
func alwaysWritten(name string) bool {
	onlyOnStandbys := name == "recovery_min_apply_delay"
	ofExtension := strings.Contains(name, ".")
	return !onlyOnStandbys && !ofExtension && !conf.IsManaged(name)
}

// configuredParameters returns the parameters in Patroni's effective configuration, by name.
func (c *converter) configuredParameters() map[string]*setting {
	configured := c.scalars("postgresql.parameters")
	for _, name := range sortedKeys(commandLine) {
		s := configured[name]
		least := commandLine[name]
		n, _ := parseInt(s.text(), nil)
		tooLow := least > 0 && n < least
		setByPatroni := slices.Contains([]string{"listen_addresses", "port", "cluster_name"}, name)
		if tooLow || setByPatroni {
			c.report("was not converted, because Patroni ignores this value", s)
			delete(configured, name)
		}
	}
	if segments := configured["wal_keep_segments"]; segments != nil {
		delete(configured, "wal_keep_segments")
		if n, _ := parseInt(segments.text(), nil); configured["wal_keep_size"] == nil {
			segments.value = strconv.Itoa(16*n) + "MB"
			configured["wal_keep_size"] = segments
		} else {
			c.omit(overridden, segments)
		}
	}
	for _, name := range []string{"recovery_min_apply_delay", "archive_cleanup_command", "recovery_end_command"} {
		if s := c.get("postgresql.recovery_conf." + name); s != nil {
			configured[name] = s
		}
	}
	if c.Keys["tags.nosync"] != true {
		c.report("set tags.nosync: true on a delayed replica, so that commits and elections do not wait for it", configured["recovery_min_apply_delay"])
	}
	c.copy("backup.restore_command", "postgresql.recovery_conf.restore_command")
	c.report("replicas stream, and use this command only for WAL that the primary no longer has; pghad restore uses it too",
		c.get("postgresql.recovery_conf.restore_command"))
	return configured
}

// parameterValue returns the value of a parameter in the form that pghad validates.
func parameterValue(name string, s *setting) string {
	if on, isBool := s.value.(bool); isBool {
		return map[bool]string{true: "on", false: "off"}[on]
	}
	if name == "wal_level" && (s.text() == "hot_standby" || s.text() == "archive") {
		return "replica"
	}
	return s.text()
}

// postgresDefaults holds PostgreSQL's or Patroni's defaults for the parameters that pghad sets.
var postgresDefaults = map[string]string{
	"archive_mode": "off", "fsync": "on", "full_page_writes": "on", "hot_standby": "on", "hot_standby_feedback": "off", "lc_messages": "C",
	"idle_replication_slot_timeout": "0",
	"logging_collector":             "off", "max_slot_wal_keep_size": "-1", "recovery_init_sync_method": "fsync", "restart_after_crash": "on",
	"sync_replication_slots": "off", "synchronous_commit": "on", "wal_keep_size": "128MB", "wal_level": "replica", "wal_log_hints": "on",
	"wal_receiver_status_interval": "10s", "wal_receiver_timeout": "60s", "wal_retrieve_retry_interval": "5s", "wal_sender_timeout": "60s",
}

// parametersBefore returns the effective parameters under Patroni.
func (c *converter) parametersBefore(files servercheck.TakeOverPreview, wanted map[string]string) map[string]string {
	before := conf.Effective(postgresDefaults, files.Files, wanted)
	for name, value := range files.Altered {
		if _, isCommandLine := commandLine[name]; !isCommandLine || name == "wal_keep_size" {
			before[name] = value
		}
	}
	before["cluster_name"] = c.get("scope").text()
	return before
}

// managedParameters converts the parameters for which pghad has its own keys.
func (c *converter) managedParameters(before map[string]string) {
	if dirs := splitList(before["unix_socket_directories"]); len(dirs) > 0 && filepath.IsAbs(dirs[0]) {
		c.set("postgres.socket_dir", filepath.Clean(dirs[0]))
	} else if _, isSet := before["unix_socket_directories"]; !isSet {
		before["unix_socket_directories"] = "the default directory"
	}
	on, _ := parseBool(before["archive_mode"])
	archives := on || strings.EqualFold(before["archive_mode"], "always")
	if archives && before["archive_command"] != "" {
		c.set("postgres.archive.command", before["archive_command"])
		if c.key("backup.restore_command") == "" {
			c.remark("parameter archive_command", "set backup.restore_command too, or archiving can stop after a change of the primary")
		}
	}
}

// keepFileParameters adds the parameters from the server's files that one of pghad's defaults would
// otherwise replace. A value in the files counts only if it is in effect under Patroni.
func (c *converter) keepFileParameters(files, before map[string]string) {
	inEffect := maps.Clone(files)
	maps.DeleteFunc(inEffect, func(name, value string) bool { return value != before[name] })
	after := func(parameters map[string]string) map[string]string {
		preview, _ := c.preview(parameters) // parameters has reported the error
		return preview.After
	}
	for name, value := range conf.KeepParameters(inEffect, c.convertedParameters(), after) {
		c.put(parametersKey, name, value)
	}
}

func (c *converter) convertedParameters() map[string]string {
	parameters, _ := c.Keys[parametersKey].(map[string]string)
	return parameters
}

// dependsOnRole reports whether a parameter is left out of the comparison, because the agent
// changes it with the node's role or because it is compared elsewhere.
func (c *converter) dependsOnRole(name string) bool {
	switch name {
	case "synchronous_standby_names":
		return c.key("mode") != "async"
	case "primary_conninfo", "primary_slot_name", conf.RevisionParameter,
		"data_directory", "hba_file", "ident_file", "listen_addresses", "port":
		return true
	}
	return strings.HasPrefix(name, "recovery_target")
}

// compareParameters reports the parameters whose effective value changes. The altered values come
// from ALTER SYSTEM.
func (c *converter) compareParameters(before, after, altered map[string]string, configured map[string]*setting) {
	if after == nil {
		return // the configured parameters that were not converted remain unhandled
	}
	all := maps.Clone(before)
	maps.Copy(all, after)
	var defaults []string
	for _, name := range sortedKeys(all) {
		old := before[name]
		now := after[name]
		s := configured[name]
		if _, written := after[name]; !written && s == nil {
			now = postgresDefaults[name]
		}
		_, isAltered := altered[name]
		isOverridden := isAltered && s != nil && !conf.SameValue(parameterValue(name, s), old)
		text := fmt.Sprintf("changes from %q to %q", redact.Parameter(name, old), redact.Parameter(name, now))
		switch err := conf.CheckParameters(map[string]string{name: old}); {
		case c.dependsOnRole(name):
			c.report("pghad manages this parameter", s)
			continue
		case conf.SameValue(old, now) && isOverridden:
			c.report("has no effect, because ALTER SYSTEM overrides it", s)
			continue
		case conf.SameValue(old, now):
			c.omit("pghad sets the same value", s)
			continue
		case name == "archive_command" || name == "restore_command":
			text = "is no longer run"
		case name == "unix_socket_directories":
			text = fmt.Sprintf("changes from %s to %s; set postgres.socket_dir to the directory that local clients use", old, cmp.Or(now, "a private directory"))
		case err != nil && !conf.IsManaged(name):
			text += "; " + strings.TrimPrefix(err.Error(), "parameter "+name+" = "+old+": ")
		case s == nil && old == postgresDefaults[name]:
			defaults = append(defaults, fmt.Sprintf("%s from %s to %s", name, cmp.Or(old, `""`), now))
			continue
		}
		if s == nil {
			c.remark("parameter "+name, text)
		} else {
			c.Notes = append(c.Notes, Note{Keys: []string{s.name}, Text: text})
			s.handled = true
		}
	}
	if len(defaults) > 0 {
		c.remark("parameters", "pghad changes these defaults: "+strings.Join(defaults, ", "))
	}
	c.remark("replication", "each replica's slot is named pghad_NODE, and its application_name is NODE.INCARNATION; update monitoring that depends on them")
}

// preview returns the server's configuration now and with the given parameters and the other keys
// that are converted so far.
func (c *converter) preview(parameters map[string]string) (servercheck.TakeOverPreview, error) {
	slots, _ := c.Keys["postgres.slots"].(map[string]string)
	var configFile string
	if file := c.key("existing.config_file"); file != "" {
		configFile = c.path(file)
	}
	const streamTimeout = 8 * time.Second // with the default timing
	isLogical := func(slot string) bool { return slot != "physical" }
	server := pgctl.Config{
		DataDir:         c.path(c.key("postgres.data_dir")),
		SocketDir:       c.key("postgres.socket_dir"),
		Name:            c.key("node"),
		Database:        "postgres",
		Superuser:       cmp.Or(c.key("postgres.superuser"), "postgres"),
		ReplicationUser: c.replicationUser(),
		RequireSSL:      c.encrypted(),
		SSLCert:         c.key(replicationKey + "sslcert"),
		SSLRootCert:     c.key(replicationKey + "sslrootcert"),
		Parameters:      parameters,
		Archive:         pgctl.Archive{Command: c.key("postgres.archive.command")},
		StreamTimeout:   streamTimeout,
		SyncSlots:       slices.ContainsFunc(slices.Collect(maps.Values(slots)), isLogical),
	}
	return osuser.Access(server.DataDir, func(string) (servercheck.TakeOverPreview, error) {
		return pgctl.Inspect(server).PreviewTakeOver(configFile)
	})
}

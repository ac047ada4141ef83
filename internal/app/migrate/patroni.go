// Package migrate converts a Patroni node's configuration to pghad's, and checks whether its server
// can be taken over.
//
// Two mechanisms keep the conversion from changing anything silently. Every Patroni setting is
// either converted or named in a note (see setting). In addition, the server's parameters are
// compared with those that pghad would write for the converted configuration.
package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/osuser"
)

// Result is a converted configuration.
type Result struct {
	// Keys maps dotted pghad keys to their values.
	Keys map[string]any
	// Notes lists the differences from Patroni, followed by the harmless omissions.
	Notes []Note
}

// Note describes settings that were omitted or have a different effect in pghad. It never contains
// a password.
type Note struct {
	Keys     []string // Patroni's keys, or another subject such as a PostgreSQL parameter
	Text     string
	Harmless bool // the settings were omitted, and that has no effect on the cluster
}

func (n Note) String() string {
	if n.Harmless {
		return fmt.Sprintf("not needed (%s): %s", n.Text, strings.Join(n.Keys, ", "))
	}
	return strings.Join(n.Keys, ", ") + ": " + n.Text
}

// Site describes the host that a configuration comes from.
type Site struct {
	File string   // the path of the Patroni configuration, needed for the takeover; may be empty
	Env  []string // Patroni's environment, as NAME=value
	Root string   // the directory below which the node's other files are read; empty for /
}

// converter holds the state of one conversion.
type converter struct {
	Result
	site      Site
	all       []*setting          // every setting that needs to be handled
	effective map[string]*setting // the settings that Patroni uses, by joinKeys
}

// FromPatroni converts the Patroni configuration of a node, which consists of the given files.
func FromPatroni(files [][]byte, site Site) (Result, error) {
	local, err := parseFiles(files)
	if err != nil {
		return Result{}, err
	}
	c := &converter{Keys: map[string]any{}, site: site, effective: map[string]*setting{}}
	c.load(local)
	if c.get("scope").text() == "" || c.get("postgresql.data_dir").text() == "" {
		return Result{}, errors.New("not a Patroni node configuration: scope or postgresql.data_dir is missing; " +
			"if Patroni gets them from PATRONI_ environment variables, run this command with the same variables")
	}
	if slices.ContainsFunc(c.below("citus"), func(s *setting) bool { return s.value != nil }) {
		return Result{}, errors.New("citus: Citus clusters cannot be migrated, because pghad does not manage Citus groups")
	}
	c.identity()
	c.store()
	c.replicationMode()
	c.slots()
	c.server()
	c.roles()
	if err := c.rules(); err != nil {
		return Result{}, err
	}
	c.parameters()
	c.api()
	c.tags()
	c.callbacks()
	c.watchdog()
	c.logging()
	c.remaining()
	c.validate()
	slices.SortStableFunc(c.Notes, func(a, b Note) int {
		return cmp.Compare(strconv.FormatBool(a.Harmless), strconv.FormatBool(b.Harmless))
	})
	return c.Result, nil
}

// These texts are shared by several notes.
const (
	mustEdit     = "edit the result before you start pghad"
	overridden   = "overridden by a setting with higher precedence"
	unrecognized = "was not converted, because pghad has no equivalent or the value is invalid"
)

// validate reports the problems that prevent pghad from loading the converted configuration, or else
// the warnings about it.
func (c *converter) validate() {
	cfg, err := config.Load(config.Options{File: "converted", Text: []byte(c.YAML())})
	if err == nil {
		for _, warning := range cfg.Warnings() {
			c.remark(warning.Key, warning.Sentence)
		}
	}
	if invalid, ok := errors.AsType[*config.Error](err); ok {
		for _, problem := range invalid.Problems {
			c.remark(mustEdit, config.Problem{Key: problem.Key, Sentence: problem.Sentence}.String())
		}
	}
}

// identity converts the cluster and node names. It uses a separate namespace, so that pghad and
// Patroni can share the store during the migration.
func (c *converter) identity() {
	c.set("namespace", "pghad")
	c.setName("cluster", c.get("scope"))
	c.setName("node", c.get("name", "postgresql.name"))
	c.omit(overridden, c.get("postgresql.name"), c.get("postgresql.scope"))
	c.report("pghad keeps its records under /pghad/"+c.key("cluster")+"/ instead; allow the store's user to access that prefix, "+
		"and update tools that read the store, such as vip-manager or confd", orDefault(c.get("namespace"), "namespace"))
	c.set("bootstrap_from", config.FromExisting)
	if c.site.File != "" {
		c.set("bootstrap", true) // Only the primary bootstraps; see View.Refusal.
		c.set("existing.patroni", c.site.File)
	} else {
		c.remark("existing.patroni", "is not set, because the configuration was read from standard input; "+
			"to take over a running server, set it to Patroni's file and set bootstrap: true")
	}
}

var invalidInName = regexp.MustCompile(`[^a-z0-9_-]`)

// setName sets a key to a cluster or node name, and replaces the characters that pghad rejects.
func (c *converter) setName(key string, given *setting) {
	if given.text() == "" {
		return
	}
	valid := strings.TrimLeft(invalidInName.ReplaceAllString(strings.ToLower(given.text()), "-"), "-_")
	if valid != given.text() {
		c.report(fmt.Sprintf("%q was renamed to %q, because names may contain only a-z, 0-9, - and _", given.text(), valid), given)
	}
	c.set(key, valid, given)
}

// boolean returns the value of a boolean setting. Like Patroni, it treats an invalid value as
// false, but it reports that.
func (c *converter) boolean(s *setting) bool {
	value, valid := parseBool(s.text())
	if !valid {
		c.report("is not a valid boolean, so it is treated as false", s)
	}
	return value
}

// replicationMode converts the settings for synchronous replication and failover.
func (c *converter) replicationMode() {
	mode := c.get("@.synchronous_mode")
	strict := c.get("@.synchronous_mode_strict")
	count := c.get("@.synchronous_node_count")
	// Only a value that someone has written down may give up one of pghad's defaults.
	synchronous, modeIsChosen := parseBool(mode.text())
	switch {
	case strings.EqualFold(mode.text(), "quorum"):
		c.set("mode", "quorum", mode)
		c.report("pghad derives the number of standbys that a commit waits for from the number of nodes; see /usr/share/doc/pghad/docs/topologies.md",
			orDefault(count, "synchronous_node_count"))
	case synchronous:
		c.set("mode", "sync", mode)
		if n, _ := parseInt(count.text(), nil); n > 1 {
			c.report(fmt.Sprintf("commits wait for one standby instead of %d; with mode: quorum, that number grows with the number of nodes", n), count)
		}
		c.omit("commits wait for one standby in sync mode", count)
	case modeIsChosen:
		c.set("mode", "async")
		c.report("is off, so mode is set to async, in which a failover may lose commits; use mode: quorum to prevent that", mode)
		c.omit("synchronous mode is off", strict, count, c.get("@.maximum_lag_on_syncnode"))
	default:
		c.report("is not set or is invalid, so pghad's default applies: every commit waits for a replica, even if none is running; "+
			"set mode: async to keep Patroni's behavior, in which a failover may lose commits", orDefault(mode, "synchronous_mode"))
		c.omit("synchronous mode is off", strict, count, c.get("@.maximum_lag_on_syncnode"))
	}
	if c.key("mode") == "quorum" || synchronous {
		if value, chosen := parseBool(strict.text()); chosen {
			c.set("strict", value, strict)
		} else {
			c.report("is not set or is invalid, so pghad's default applies: commits wait while no replica is running; "+
				"set strict: false to keep Patroni's behavior, in which such commits have only one copy", orDefault(strict, "synchronous_mode_strict"))
		}
	}
	lag := c.get("@.maximum_lag_on_failover")
	if n, valid := parseInt(lag.text(), byteUnits); valid && n >= 0 {
		c.set("maximum_lag_on_failover", max(1, n), lag)
		if _, plain := parseInt(lag.text(), nil); !plain {
			c.report("was converted to bytes, although Patroni ignores a value with a unit and uses 1048576", lag)
		} else if n == 0 {
			c.report("was raised to 1, which is the lowest limit that pghad accepts", lag)
		}
	}
	c.report("pghad uses its own timing; see timing in pghad help config, and /usr/share/doc/pghad/docs/failover.md for the duration of a failover",
		orDefault(c.get("@.ttl"), "ttl"), c.get("@.loop_wait"), c.get("@.retry_timeout"))
	for _, feature := range []struct{ path, text string }{
		{"@.failsafe_mode", "a primary keeps accepting writes during a store outage if it can reach enough replicas"},
		{"@.check_timeline", "elections always compare timelines"},
		{"postgresql.use_pg_rewind", "pghad always rewinds a former primary, which discards the WAL that no other node received"},
		{"postgresql.remove_data_directory_on_rewind_failure", recloneNote},
		{"postgresql.remove_data_directory_on_diverged_timelines", recloneNote},
	} {
		c.alwaysOn(orDefault(c.get(feature.path), strings.TrimPrefix(feature.path, "@.")), feature.text)
	}
	c.alwaysOn(c.get("postgresql.use_slots"), "replicas always use replication slots")
}

const recloneNote = "pghad re-clones a node that cannot be rewound; see postgres.rejoin.then"

// alwaysOn handles a Patroni feature that cannot be turned off in pghad.
func (c *converter) alwaysOn(s *setting, text string) {
	if s.isTrue() {
		c.omit("always on in pghad", s)
	} else {
		c.report("is off in Patroni, but "+text, s)
	}
}

// slots converts the permanent replication slots.
func (c *converter) slots() {
	var defined []*setting
	for _, section := range []string{"@.permanent_replication_slots", "@.permanent_slots", "@.slots"} {
		if len(defined) == 0 {
			defined = slices.DeleteFunc(c.below(section), func(s *setting) bool { return len(s.keys) < 3 })
		}
	}
	seen := map[string]bool{}
	for _, s := range defined {
		if name := s.keys[2]; !seen[name] {
			seen[name] = true
			c.slot(s.keys[:3])
		}
	}
	ttl := c.get("@.member_slots_ttl")
	if seconds, valid := parseInt(ttl.text(), timeUnits); valid && seconds > 0 {
		c.set("postgres.member_slots_ttl", strconv.Itoa(seconds)+"s", ttl)
	} else {
		c.report("pghad keeps the slot of an absent node until it exceeds max_slot_wal_keep_size; set postgres.member_slots_ttl to drop it earlier",
			orDefault(ttl, "member_slots_ttl"))
	}
}

// slot converts the permanent slot at the given position.
func (c *converter) slot(keys []string) {
	field := func(name string) *setting { return c.at(append(slices.Clone(keys), name), false) }
	name := keys[2]
	kind := field("type")
	database := field("database")
	plugin := field("plugin")
	switch logical := database.text() != "" && plugin.text() != ""; {
	case logical && (kind == nil || kind.text() == "logical"):
		c.put("postgres.slots", name, "logical "+database.text()+" "+plugin.text(), kind, database, plugin)
		c.report("pghad preserves a logical slot across a failover only on PostgreSQL 17 and later, if the slot has the failover option", plugin)
	case kind == nil || kind.text() == "physical":
		c.put("postgres.slots", name, "physical", kind)
		c.report("remove a slot from postgres.slots if it belongs to a Patroni member, because pghad's nodes use their own slots and it would retain WAL",
			orDefault(kind, "slots."+name+".type"))
	}
}

// tags converts the node's tags.
func (c *converter) tags() {
	tags := c.scalars("tags")
	for _, name := range sortedKeys(tags) {
		s := tags[name]
		number, isNumber := parseInt(s.text(), nil)
		switch name {
		case "nofailover", "noloadbalance", "nosync", "clonefrom":
			on := s.isTruthy()
			c.set("tags."+name, on, s)
			if on && !s.isTrue() {
				c.report("was converted to true, because Patroni treats any value other than an unquoted false as true", s)
			}
		case "failover_priority":
			switch nofailover := tags["nofailover"]; {
			case !isNumber:
			case nofailover.isTruthy():
				c.omit(overridden, s)
			case nofailover != nil && number <= 0:
				c.report("was not converted, because nofailover: false overrides it in Patroni, whereas 0 prevents promotion in pghad", s)
			default:
				c.set("tags.failover_priority", max(0, number), s)
			}
		case "sync_priority":
			switch nosync := tags["nosync"]; {
			case !isNumber:
			case nosync.isTruthy(), nosync != nil && number <= 0:
				c.omit(overridden, s)
			case number <= 0:
				c.set("tags.nosync", true, s)
			default:
				c.report("was not converted, because pghad does not rank synchronous standbys", s)
			}
		case "replicatefrom":
			c.setName("tags.replicatefrom", s)
			c.report("pghad never elects a cascading replica", s)
		case "nostream":
			if !s.isTrue() {
				c.omit("replicas always stream", s)
			}
		default:
			c.put("tags.free", name, s.text(), s)
			if _, isBool := s.value.(bool); isBool {
				c.put("tags.free", name, strings.ToLower(s.text()))
			}
		}
	}
	if c.Keys["tags.nosync"] == true {
		c.report("pghad also does not elect a node with tags.nosync", tags["nosync"], tags["sync_priority"])
	}
}

// callbacks converts the callback commands.
func (c *converter) callbacks() {
	for _, event := range []string{"on_start", "on_stop", "on_restart", "on_reload", "on_role_change"} {
		s := c.get("postgresql.callbacks." + event)
		if words := splitCommand(s.text()); len(words) > 0 {
			c.set("callbacks."+event, words)
			c.report("pghad passes only the roles primary and replica, never master or demoted, and kills a callback after callbacks.timeout (1m)", s)
		}
	}
}

// splitCommand splits a command into words as a shell does, without any expansion. It returns nil
// if a quote is not closed.
func splitCommand(command string) []string {
	var (
		words           []string
		word            strings.Builder
		quote           rune
		inWord, escaped bool
	)
	for _, r := range command + " " {
		switch {
		case escaped:
			escaped = false
			if quote == '"' && r != '"' && r != '\\' {
				word.WriteByte('\\')
			}
			word.WriteRune(r)
		case r == '\\' && quote != '\'':
			escaped = true
			inWord = true
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote = r
			inWord = true
		case quote != 0 || !strings.ContainsRune(" \t\r\n", r):
			word.WriteRune(r)
			inWord = true
		case inWord:
			words = append(words, word.String())
			inWord = false
			word.Reset()
		}
	}
	if inWord {
		return nil
	}
	return words
}

// watchdog converts the watchdog settings. By default, Patroni uses the device if it exists,
// whereas pghad requires a configured device.
func (c *converter) watchdog() {
	mode := c.get("watchdog.mode")
	device := c.get("watchdog.device")
	path := cmp.Or(device.text(), "/dev/watchdog")
	_, missing := osuser.Access(c.path(path), os.Stat)
	text := strings.ToLower(mode.text())
	required := text == "required" || text == "require"
	usedIfPresent := strings.HasPrefix(text, "auto")
	switch {
	case required, usedIfPresent && missing == nil:
		c.set("guard.watchdog", path, device)
		c.report("pghad requires the device, and its timeout is guard.watchdog_timeout (5s)", mode, c.get("watchdog.safety_margin"))
	case mode == nil && missing == nil:
		c.report("Patroni uses "+path+" if it has access to it; set guard.watchdog to keep using it", orDefault(nil, "watchdog.mode"), device)
	default:
		c.omit("the watchdog is off or its device does not exist", c.below("watchdog")...)
	}
}

// logging converts the settings of the agent's own log.
func (c *converter) logging() {
	level := c.get("log.level")
	kind := c.get("log.type")
	levels := map[string]string{"DEBUG": "debug", "INFO": "info", "WARN": "warn", "WARNING": "warn", "ERROR": "error"}
	if ours := levels[strings.ToUpper(level.text())]; ours != "" {
		c.set("log.level", ours, level)
	}
	if ours := map[string]string{"plain": "text", "json": "json"}[kind.text()]; ours != "" {
		c.set("log.format", ours, kind)
	}
}

// remaining reports all settings that have not been handled.
func (c *converter) remaining() {
	c.omit("used only to create a cluster", c.below("bootstrap")...)
	c.omit("specific to Patroni's own operation", c.below("thread_pool_size", "thread_stack_size", "restapi.thread_pool_size", "restapi.request_queue_size",
		"@.pause", "@.max_timelines_history", "postgresql.use_unix_socket", "postgresql.use_unix_socket_repl", "postgresql.pg_ctl_timeout")...)
	c.omit("pghad never drops slots that it did not create", c.below("@.ignore_slots")...)
	methods := []string{"postgresql.create_replica_methods", "postgresql.create_replica_method"}
	for _, key := range slices.Clone(methods) {
		_, names := c.list(key)
		for _, name := range names[:min(len(names), 16)] {
			methods = append(methods, "postgresql."+name)
		}
	}
	for _, group := range []struct {
		text  string
		paths []string
	}{
		{"a standby cluster cannot be taken over; create a new one with bootstrap_from: standby, and remove this one", []string{"@.standby_cluster"}},
		{"pghad restarts a failed primary in place or replaces it, and stops a primary when its lease expires", []string{
			"@.primary_start_timeout", "@.master_start_timeout", "@.primary_stop_timeout", "@.master_stop_timeout",
		}},
		{"pghad clones with pg_basebackup and its own options; set postgres.clone_command to use another method", append(methods, "postgresql.basebackup")},
		{"pghad does not run this hook", []string{"postgresql.pre_promote", "postgresql.before_stop"}},
		{"pghad does not update this file; it keeps its own in postgres.state_dir", []string{"postgresql.pgpass"}},
		{"pghad writes its log to standard error, in its own format", []string{"log"}},
	} {
		c.report(group.text, unhandled(c.below(group.paths...))...)
	}
	c.report(unrecognized, unhandled(c.all)...)
}

// YAML formats the result as a configuration file.
func (r Result) YAML() string {
	var (
		b    strings.Builder
		open []string // the sections that enclose the previous key
	)
	for _, key := range config.Keys() {
		value, isSet := r.Keys[key.Name]
		if entries, isMap := value.(map[string]string); !isSet || isMap && len(entries) == 0 {
			continue
		}
		path := strings.Split(key.Name, ".")
		for depth, name := range path {
			if depth >= len(open) || open[depth] != name {
				open = path[:depth+1]
				fmt.Fprintf(&b, "\n%s%s:", strings.Repeat("  ", depth), name)
			}
		}
		indent := "\n" + strings.Repeat("  ", len(path))
		switch v := value.(type) {
		case []string:
			for _, item := range v {
				b.WriteString(indent + "- " + quote(item))
			}
		case map[string]string:
			for _, name := range sortedKeys(v) {
				b.WriteString(indent + quote(name) + ": " + quote(v[name]))
			}
		case string:
			b.WriteString(" " + quote(v))
		default:
			fmt.Fprint(&b, " ", v)
		}
	}
	return strings.TrimPrefix(b.String(), "\n") + "\n"
}

var (
	plainText = regexp.MustCompile(`^[\w/]([\w./=@,%-]|[ :][\w/%-])*$`)
	ambiguous = regexp.MustCompile(`(?i)^(null|true|false|yes|no|on|off|[0-9][0-9a-fox_.+-]*)$`)
)

// quote returns a string as a YAML scalar.
func quote(text string) string {
	if plainText.MatchString(text) && (!ambiguous.MatchString(text) || strings.Count(text, ".") > 1) {
		return text
	}
	needsEscape := func(r rune) bool { return r == '\'' || !strconv.IsPrint(r) }
	if strings.ContainsAny(text, `"\`) && !strings.ContainsFunc(text, needsEscape) {
		return "'" + text + "'"
	}
	return strconv.Quote(text)
}

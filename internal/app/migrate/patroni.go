// Package migrate converts a Patroni node's configuration to pghad's, and checks whether its server
// can be taken over.
package migrate

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg/pgctl"
)

// Result is a converted configuration.
type Result struct {
	// Keys maps dotted pghad keys to their YAML values.
	Keys map[string]any
	// Notes describes settings that have no equivalent or a different meaning. Each note starts
	// with the Patroni key.
	Notes []string
}

// Site describes the host that a configuration comes from.
type Site struct {
	File string // the path of the Patroni configuration, needed for the takeover; may be empty
	// Read reads other files on the node.
	Read func(path string) ([]byte, error)
}

// FromPatroni converts the Patroni configuration of a node.
func FromPatroni(data []byte, site Site) (Result, error) {
	var root map[string]any
	if err := yaml.Unmarshal(data, &root); err != nil {
		return Result{}, fmt.Errorf("invalid YAML: %s", firstLine(err.Error()))
	}
	p := patroni{tree: tree{values: root}, Result: Result{Keys: map[string]any{}}, site: site}
	if p.text("scope") == "" || p.text("postgresql.data_dir") == "" {
		return Result{}, errors.New("not a Patroni node configuration: scope or postgresql.data_dir is missing")
	}
	if p.has("citus") {
		return Result{}, errors.New("citus: Citus clusters cannot be migrated, because pghad does not manage Citus groups")
	}
	p.loadDynamic()
	p.identity()
	p.store()
	p.dynamic()
	p.server()
	p.access()
	p.api()
	p.extras()
	for _, key := range p.unread() {
		p.note(key, "has no equivalent")
	}
	slices.Sort(p.Notes)
	return p.Result, nil
}

// YAML formats the result as a configuration file.
func (r Result) YAML() (string, error) {
	root := yaml.MapSlice{}
	for _, key := range config.Keys() {
		if value, ok := r.Keys[key.Name]; ok {
			root = insert(root, strings.Split(key.Name, "."), value)
		}
	}
	text, err := yaml.MarshalWithOptions(root, yaml.IndentSequence(true))
	if err != nil {
		return "", fmt.Errorf("could not generate the configuration: %w", err)
	}
	return string(text), nil
}

// insert adds a value at a nested path.
func insert(into yaml.MapSlice, path []string, value any) yaml.MapSlice {
	if len(path) == 1 {
		return append(into, yaml.MapItem{Key: path[0], Value: value})
	}
	if last := len(into) - 1; last >= 0 && into[last].Key == path[0] {
		level, _ := into[last].Value.(yaml.MapSlice) // Inner levels are always a MapSlice.
		into[last].Value = insert(level, path[1:], value)
		return into
	}
	return append(into, yaml.MapItem{Key: path[0], Value: insert(nil, path[1:], value)})
}

// patroni holds the state of one conversion.
type patroni struct {
	tree
	Result
	site Site
}

// dynamicFile is the file in the data directory in which Patroni caches the dynamic configuration.
const dynamicFile = "patroni.dynamic.json"

// loadDynamic replaces bootstrap.dcs, which holds only the initial values, with the current dynamic
// configuration.
func (p *patroni) loadDynamic() {
	path := filepath.Join(p.text("postgresql.data_dir"), dynamicFile)
	text, err := p.site.Read(path)
	now := map[string]any{}
	if err == nil {
		err = yaml.Unmarshal(text, &now) // JSON is valid YAML.
	}
	if err != nil {
		p.note("bootstrap.dcs", fmt.Sprintf("holds only the initial settings; later changes made with patronictl edit-config could not be read (%s); "+
			"run this command on the node, as root", firstLine(err.Error())))
		return
	}
	delete(now, "pause")
	bootstrap, _ := p.find("bootstrap").(map[string]any)
	bootstrap = maps.Clone(bootstrap)
	if bootstrap == nil {
		bootstrap = map[string]any{}
	}
	bootstrap["dcs"] = now
	p.values["bootstrap"] = bootstrap
}

func (p *patroni) set(key string, value any) {
	switch v := value.(type) {
	case string:
		if v == "" {
			return
		}
	case []string:
		if len(v) == 0 {
			return
		}
	case map[string]string:
		if len(v) == 0 {
			return
		}
	}
	p.Keys[key] = value
}

func (p *patroni) note(key, text string) { p.Notes = append(p.Notes, key+": "+text) }

// identity converts the cluster and node names. It uses a separate namespace, so that pghad and
// Patroni can share the store during the migration.
func (p *patroni) identity() {
	p.set("namespace", "pghad")
	for key, name := range map[string]string{"cluster": "scope", "node": "name"} {
		given := p.text(name)
		valid := strings.Map(func(r rune) rune {
			if strings.ContainsRune("abcdefghijklmnopqrstuvwxyz0123456789-_", r) {
				return r
			}
			return '-'
		}, strings.ToLower(given))
		if valid = strings.TrimLeft(valid, "-_"); valid != given {
			p.note(name, fmt.Sprintf("%q was renamed to %q, because names may contain only a-z, 0-9, - and _", given, valid))
		}
		if err := record.ValidName(key, valid); err != nil {
			p.note(name, err.Error())
		}
		p.set(key, valid)
	}
	_ = p.text("namespace") // Mark Patroni's namespace as handled.
}

// store converts Patroni's DCS section.
func (p *patroni) store() {
	for _, kind := range []string{"etcd3", "etcd"} {
		if !p.has(kind) {
			continue
		}
		scheme := cmp.Or(p.text(kind+".protocol"), "http")
		var endpoints []string
		hosts := slices.Concat(p.list(kind+".hosts"), p.list(kind+".host"), p.list(kind+".url"))
		for _, host := range hosts {
			if !strings.Contains(host, "://") {
				host = scheme + "://" + host
			}
			endpoints = append(endpoints, host)
		}
		p.set("dcs.type", config.StoreEtcd)
		p.set("dcs.endpoints", endpoints)
		p.copy(kind+".username", "dcs.username")
		p.copy(kind+".password", "dcs.password")
		p.copy(kind+".cacert", "dcs.tls.ca_file")
		p.copy(kind+".cert", "dcs.tls.cert_file")
		p.copy(kind+".key", "dcs.tls.key_file")
		if kind == "etcd" {
			p.note("etcd", "Patroni uses the etcd v2 API here, and pghad uses v3; the same servers will work if they run etcd 3.4 or later")
		}
		return
	}
	if p.has("zookeeper") {
		p.set("dcs.type", config.StoreZooKeeper)
		p.set("dcs.endpoints", p.list("zookeeper.hosts"))
		p.copy("zookeeper.cacert", "dcs.tls.ca_file")
		p.copy("zookeeper.cert", "dcs.tls.cert_file")
		p.copy("zookeeper.key", "dcs.tls.key_file")
		return
	}
	for _, other := range []string{"consul", "kubernetes", "raft", "exhibitor"} {
		if p.has(other) {
			p.note(other, "cannot be converted; set dcs.type to etcd or zookeeper, or to embedded, which needs no external servers")
			p.skip(other)
		}
	}
}

// dynamic converts Patroni's dynamic configuration. The timing settings are omitted, because they
// have different meanings in pghad.
func (p *patroni) dynamic() {
	const dcs = "bootstrap.dcs."
	strict := p.boolean(dcs + "synchronous_mode_strict")
	switch mode := strings.ToLower(p.text(dcs + "synchronous_mode")); mode {
	case "", "false", "off", "no":
		p.set("mode", "async")
		p.note(dcs+"synchronous_mode", "is off, so mode is set to async, in which a failover may lose commits; use mode: quorum to prevent that")
	case "quorum":
		p.set("mode", "quorum")
	default:
		p.set("mode", "sync")
	}
	if p.Keys["mode"] != "async" {
		p.set("strict", strict)
	}
	if lag := p.text(dcs + "maximum_lag_on_failover"); lag != "" {
		if n, err := strconv.Atoi(lag); err == nil {
			p.set("maximum_lag_on_failover", n)
		}
	}
	for _, timing := range []string{"ttl", "loop_wait", "retry_timeout"} {
		if p.text(dcs+timing) != "" {
			p.note(dcs+timing, "was omitted; with its default timing, pghad replaces a failed primary within 10 s (see timing in pghad help config)")
		}
	}
	for _, needless := range []string{
		"check_timeline", "postgresql.use_pg_rewind", "postgresql.use_slots", "primary_start_timeout", "master_start_timeout", "failsafe_mode",
		"synchronous_node_count", "postgresql.remove_data_directory_on_rewind_failure", "postgresql.remove_data_directory_on_diverged_timelines",
		"maximum_lag_on_syncnode", "primary_stop_timeout", "master_stop_timeout",
	} {
		p.skip(dcs + needless)
	}
	if p.has(dcs + "standby_cluster") {
		p.note(dcs+"standby_cluster", "a standby cluster cannot be taken over; create a new one with bootstrap_from: standby, and remove this one")
		p.skip(dcs + "standby_cluster")
	}
	p.slots(dcs + "slots")
	p.skip("bootstrap") // The remaining keys apply only to a new cluster.
}

// slots converts permanent replication slots.
func (p *patroni) slots(key string) {
	slots := map[string]string{}
	for _, name := range p.names(key) {
		slots[name] = "physical"
		if p.text(key+"."+name+".type") == "logical" {
			slots[name] = strings.Join([]string{"logical", p.text(key + "." + name + ".database"), p.text(key + "." + name + ".plugin")}, " ")
		}
	}
	p.set("postgres.slots", slots)
}

// server converts PostgreSQL's paths, addresses and parameters.
func (p *patroni) server() {
	p.copy("postgresql.data_dir", "postgres.data_dir")
	p.copy("postgresql.bin_dir", "postgres.bin_dir")
	hosts, port := cutPort(p.text("postgresql.listen"))
	p.set("postgres.listen", splitList(strings.ReplaceAll(hosts, "0.0.0.0", "*")))
	if n, err := strconv.Atoi(port); err == nil && n != 5432 {
		p.set("postgres.port", n)
	}
	if host, _ := cutPort(p.text("postgresql.connect_address")); host != "" {
		p.set("postgres.connect_address", host)
	}
	p.set("bootstrap_from", config.FromExisting)
	if p.site.File != "" {
		p.set("bootstrap", true) // Only the primary bootstraps; see View.Refusal.
		p.set("existing.patroni", p.site.File)
	}
	if dir := p.text("postgresql.config_dir"); dir != "" && dir != p.text("postgresql.data_dir") {
		p.set("existing.config_file", strings.TrimRight(dir, "/")+"/postgresql.conf")
	}
	// Keep Patroni's defaults for these parameters. pghad's defaults are higher, and a standby
	// cannot replay WAL if its values are lower than the primary's.
	parameters := map[string]string{"max_wal_senders": "10", "max_replication_slots": "10"}
	for _, section := range []string{"bootstrap.dcs.postgresql.parameters", "postgresql.parameters"} {
		for _, name := range p.names(section) {
			parameters[strings.ToLower(name)] = p.text(section + "." + name)
		}
	}
	if dirs := splitList(parameters["unix_socket_directories"]); len(dirs) > 0 && strings.HasPrefix(dirs[0], "/") {
		p.set("postgres.socket_dir", strings.TrimRight(dirs[0], "/"))
	}
	if command := parameters["archive_command"]; command != "" && parameters["archive_mode"] != "off" {
		p.set("postgres.archive.command", command)
	}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if !pgctl.Managed(name) {
			continue
		}
		delete(parameters, name)
		if !slices.Contains([]string{"unix_socket_directories", "archive_command", "archive_mode"}, name) {
			p.note("postgresql.parameters."+name, "was omitted, because pghad manages it")
		}
	}
	p.set("postgres.parameters", parameters)
	p.skip("postgresql.pgpass")
	p.skip("postgresql.use_unix_socket")
	p.skip("postgresql.use_unix_socket_repl")
}

// access converts the roles and the client authentication rules.
func (p *patroni) access() {
	const roles = "postgresql.authentication."
	p.copy(roles+"replication.username", "postgres.replication.user")
	p.copy(roles+"replication.password", "postgres.replication.password")
	p.copy(roles+"superuser.username", "postgres.superuser")
	p.skip(roles + "superuser.password") // pghad uses the local socket.
	p.skip(roles + "rewind")             // pghad rewinds with the replication role.
	var lines []string
	for _, section := range []string{"postgresql.pg_hba", "bootstrap.dcs.postgresql.pg_hba"} {
		lines = clientRules(p.list(section))
		if len(lines) > 0 {
			break // As in Patroni, the first section that is set takes precedence.
		}
	}
	if len(lines) == 0 {
		lines = p.readHBA()
	}
	p.set("postgres.hba", lines)
	p.set("postgres.ident", p.list("postgresql.pg_ident"))
}

// readHBA returns the rules from a pg_hba.conf that Patroni does not manage.
func (p *patroni) readHBA() []string {
	dir := cmp.Or(p.text("postgresql.config_dir"), p.text("postgresql.data_dir"))
	path := cmp.Or(p.text("postgresql.parameters.hba_file"), filepath.Join(dir, "pg_hba.conf"))
	text, err := p.site.Read(path)
	if rules := clientRules(p.list("bootstrap.pg_hba")); err != nil && len(rules) > 0 {
		return rules // Patroni added these rules to the file at bootstrap.
	}
	if err != nil {
		p.note("postgresql.pg_hba", fmt.Sprintf("is not set, and the server's pg_hba.conf could not be read (%s); copy its rules to postgres.hba, "+
			"or no client will be able to connect", firstLine(err.Error())))
		return nil
	}
	return clientRules(strings.Split(string(text), "\n"))
}

// clientRules returns the pg_hba.conf rules other than those for replication, which pghad generates
// itself.
func clientRules(lines []string) []string {
	var rules []string
	for _, line := range lines {
		fields := strings.Fields(line)
		rule := strings.Join(fields, " ")
		if len(fields) < 2 || strings.HasPrefix(rule, "#") || fields[1] == "replication" || slices.Contains(rules, rule) {
			continue
		}
		rules = append(rules, rule)
	}
	return rules
}

// api converts the REST API settings.
func (p *patroni) api() {
	p.copy("restapi.listen", "api.listen")
	p.copy("restapi.connect_address", "api.advertise")
	p.copy("restapi.authentication.username", "api.username")
	p.copy("restapi.authentication.password", "api.password")
	p.copy("restapi.certfile", "api.tls.cert_file")
	p.copy("restapi.keyfile", "api.tls.key_file")
	p.copy("restapi.cafile", "api.tls.ca_file")
	if p.text("restapi.verify_client") == "required" {
		p.set("api.tls.client_certificates", true)
	}
	p.set("api.allow", p.list("restapi.allowlist"))
	if p.Keys["api.username"] == nil && p.Keys["api.tls.client_certificates"] == nil {
		p.agentPassword()
	}
	p.skip("ctl")
}

// agentPassword sets the API password with which the nodes authenticate each other. It is derived
// from the replication password, so that every node computes the same value.
func (p *patroni) agentPassword() {
	secret, _ := p.Keys["postgres.replication.password"].(string)
	if secret == "" || p.Keys["api.listen"] == nil {
		return
	}
	code := hmac.New(sha256.New, []byte(secret))
	code.Write([]byte("agents of cluster " + p.text("scope")))
	p.set("api.username", "pghad")
	p.set("api.password", hex.EncodeToString(code.Sum(nil)))
	p.note("restapi", "has no authentication, which pghad's nodes need among themselves; api.username and api.password were generated, and are the same on all nodes")
}

// extras converts tags, callbacks and the watchdog settings.
func (p *patroni) extras() {
	free := map[string]string{}
	for _, name := range p.names("tags") {
		value := p.text("tags." + name)
		switch name {
		case "nofailover", "noloadbalance", "nosync", "clonefrom":
			if p.boolean("tags." + name) {
				p.set("tags."+name, true)
			}
		case "failover_priority":
			if n, err := strconv.Atoi(value); err == nil {
				p.set("tags.failover_priority", n)
			}
		case "replicatefrom":
			p.set("tags.replicatefrom", value)
		default:
			free[name] = value
		}
	}
	p.set("tags.free", free)
	for _, name := range p.names("postgresql.callbacks") {
		p.set("callbacks."+name, p.text("postgresql.callbacks."+name))
	}
	if mode := strings.ToLower(p.text("watchdog.mode")); mode == "automatic" || mode == "required" {
		p.set("guard.watchdog", cmp.Or(p.text("watchdog.device"), "/dev/watchdog"))
	}
	p.skip("watchdog")
	p.skip("log")
}

// copy copies one value unchanged.
func (p *patroni) copy(from, to string) { p.set(to, p.text(from)) }

// cutPort splits "host,host:port" into the hosts and the port.
func cutPort(address string) (hosts, port string) {
	i := strings.LastIndexByte(address, ':')
	if i < 0 || strings.HasSuffix(address, "]") {
		return address, ""
	}
	return strings.Trim(address[:i], "[]"), address[i+1:]
}

func splitList(text string) []string {
	var items []string
	for item := range strings.SplitSeq(text, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

package config

import (
	"encoding/json"
	"maps"
	"strings"

	"github.com/pghad/pghad/internal/stored"
)

// FromPatroni translates a configuration change from Patroni's keys, as sent by patronictl and
// other clients of Patroni's REST API. Keys without an equivalent are passed through, so that
// [Record.Merge] rejects them with a hint.
func FromPatroni(change map[string]json.RawMessage) map[string]json.RawMessage {
	ours := map[string]json.RawMessage{}
	for key, value := range change {
		switch key {
		case "ttl":
			ours["timing.ttl"] = inSeconds(value)
		case "loop_wait":
			ours["timing.observe"] = inSeconds(value)
		case "retry_timeout":
			ours["timing.request"] = inSeconds(value)
		case "synchronous_mode":
			ours["mode"] = modeOf(value)
		case "synchronous_mode_strict":
			ours["strict"] = value
		case "postgresql":
			maps.Copy(ours, fromPostgresql(value))
		default:
			ours[key] = value
		}
	}
	return ours
}

// inSeconds converts a number of seconds, as used by Patroni, to a duration string.
func inSeconds(value json.RawMessage) json.RawMessage {
	if text := strings.Trim(string(value), `" `); text != "" && strings.Trim(text, "0123456789.") == "" {
		return stored.Encode(text + "s")
	}
	return value
}

func modeOf(value json.RawMessage) json.RawMessage {
	switch strings.ToLower(strings.Trim(string(value), `" `)) {
	case "true", "on":
		return stored.Encode("sync")
	case "false", "off":
		return stored.Encode("async")
	}
	return value // "quorum" and null need no translation
}

// withRemovals replaces the parameter value DEFAULT with null, which removes the parameter.
// patronictl cannot send null, because it only deletes the key from its copy of the record, where
// the key is absent.
func withRemovals(value json.RawMessage) json.RawMessage {
	var parameters map[string]json.RawMessage
	if json.Unmarshal(value, &parameters) != nil {
		return value
	}
	for name, text := range parameters {
		if string(text) == `"DEFAULT"` {
			parameters[name] = json.RawMessage("null")
		}
	}
	return stored.Encode(parameters)
}

// fromPostgresql translates Patroni's postgresql section.
func fromPostgresql(value json.RawMessage) map[string]json.RawMessage {
	var below map[string]json.RawMessage
	if json.Unmarshal(value, &below) != nil || below == nil {
		return map[string]json.RawMessage{"postgresql": value}
	}
	ours := map[string]json.RawMessage{}
	for key, value := range below {
		switch key {
		case "parameters":
			ours["postgres.parameters"] = withRemovals(value)
		case "pg_hba":
			ours["postgres.hba"] = value
		default:
			ours["postgresql."+key] = value
		}
	}
	return ours
}

// patroniKeys maps Patroni's configuration keys to a hint about the equivalent in pghad.
var patroniKeys = map[string]string{
	"scope":                                  "use cluster, or convert the whole file with pghad migrate --from-patroni FILE",
	"name":                                   "use node",
	"restapi":                                "use api",
	"restapi.connect_address":                "set api.advertise",
	"restapi.certfile":                       "set api.tls.cert_file",
	"restapi.keyfile":                        "set api.tls.key_file",
	"restapi.cafile":                         "set api.tls.ca_file",
	"restapi.verify_client":                  "set api.tls.client_certificates",
	"restapi.authentication":                 "set api.username and api.password_file",
	"restapi.allowlist":                      "set api.allow_changes",
	"etcd":                                   "set dcs.endpoints",
	"etcd3":                                  "set dcs.endpoints",
	"zookeeper":                              "set dcs.type: zookeeper and dcs.endpoints",
	"consul":                                 "set dcs.type: consul and dcs.endpoints",
	"kubernetes":                             "set dcs.type: kubernetes",
	"raft":                                   "set dcs.type: embedded to let the nodes run their own etcd",
	"exhibitor":                              "set dcs.type: zookeeper and dcs.endpoints",
	"ctl":                                    "remove it, because the commands use the same settings as the agent",
	"citus":                                  "remove it, because Citus is not supported",
	"watchdog":                               "set guard.watchdog",
	"log.dir":                                "remove it, because the log is written to standard error",
	"tags.nostream":                          "remove it, because replicas always stream",
	"loop_wait":                              "set timing.observe",
	"retry_timeout":                          "set timing.request, with a unit",
	"synchronous_mode":                       "set mode to quorum, sync or async",
	"synchronous_mode_strict":                "set strict",
	"synchronous_node_count":                 "remove it, because the count is derived from mode and the number of nodes",
	"slots":                                  "set postgres.slots",
	"permanent_slots":                        "set postgres.slots",
	"permanent_replication_slots":            "set postgres.slots",
	"ignore_slots":                           "remove it, because unknown slots are never dropped",
	"pause":                                  "use pghad maintenance enable or pghad maintenance disable",
	"failsafe_mode":                          "remove it, because failsafe behavior is always enabled",
	"check_timeline":                         "remove it, because elections always compare timelines",
	"primary_start_timeout":                  "remove it, because a primary that fails to restart is replaced automatically",
	"master_start_timeout":                   "remove it, because a primary that fails to restart is replaced automatically",
	"primary_stop_timeout":                   "remove it, because a primary is always stopped when its lease expires",
	"postgresql.parameters":                  "set postgres.parameters",
	"postgresql.pg_hba":                      "set postgres.hba",
	"postgresql.use_pg_rewind":               "remove it, because pg_rewind is always used when possible",
	"postgresql.use_slots":                   "remove it, because replicas always use slots",
	"postgresql.recovery_conf":               "set postgres.parameters",
	"postgresql.pg_ident":                    "set postgres.ident",
	"postgresql.authentication":              "set postgres.replication and postgres.superuser",
	"postgresql.pgpass":                      "remove it, because the password file is created in postgres.state_dir",
	"postgresql.config_dir":                  "remove it, because the configuration files are kept in postgres.data_dir",
	"postgresql.custom_conf":                 "move its settings to postgres.parameters",
	"postgresql.basebackup":                  "set postgres.clone_command if you need other pg_basebackup options",
	"postgresql.create_replica_methods":      "set postgres.clone_command",
	"postgresql.pg_ctl_timeout":              "remove it, because startup waits for as long as recovery takes",
	"maximum_lag_on_syncnode":                "remove it, because mode determines which replicas commits wait for",
	"postgresql.callbacks":                   "use callbacks at the top level",
	"postgresql":                             "use postgres",
	"standby_cluster.host":                   "set standby_cluster.hosts",
	"standby_cluster.port":                   "add the port to standby_cluster.hosts, as host:port",
	"standby_cluster.primary_slot_name":      "set standby_cluster.slot",
	"standby_cluster.create_replica_methods": "set postgres.clone_command",
	"standby_cluster.restore_command":        "remove it, because a standby cluster always streams its WAL",
	"postgresql.remove_data_directory_on_rewind_failure":     "set postgres.rejoin.then",
	"postgresql.remove_data_directory_on_diverged_timelines": "set postgres.rejoin.then",
}

// fromPatroni returns a hint if name is a Patroni key, and "" otherwise. It also recognizes a
// Patroni key inside a section that the user has already renamed, such as postgres.use_pg_rewind.
func fromPatroni(name string) string {
	const is = "is a Patroni key; "
	for ours, theirs := range map[string]string{"postgres.": "postgresql.", "api.": "restapi."} {
		if rest, ok := strings.CutPrefix(name, ours); ok && patroniKeys[theirs+rest] != "" {
			return is + patroniKeys[theirs+rest]
		}
	}
	for {
		if advice := patroniKeys[name]; advice != "" {
			return is + advice
		}
		end := strings.LastIndexByte(name, '.')
		if end < 0 {
			return ""
		}
		name = name[:end]
	}
}

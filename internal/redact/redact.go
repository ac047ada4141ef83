// Package redact decides which settings and log messages pghad may show.
//
// A credential can have any form, so the package does not try to recognize one. It lists what is
// safe to show instead, and replaces everything else with [Mark].
package redact

import (
	"regexp"
	"slices"
	"strings"
)

// Mark replaces a value that is not known to be safe.
const Mark = "[redacted]"

// quantity matches the values of PostgreSQL's numeric and Boolean parameters.
var quantity = regexp.MustCompile(`(?i)^(-?[\d.]+ ?(B|kB|MB|GB|TB|us|ms|s|min|h|d)?|on|off|true|false|yes|no|)$`)

// textParameters lists PostgreSQL's string and enum parameters, except for its commands and
// primary_conninfo.
var textParameters = strings.Fields(`
archive_library archive_mode backslash_quote bonjour_name bytea_output client_encoding client_min_messages cluster_name
compute_query_id config_file constraint_exclusion createrole_self_grant data_directory datestyle default_table_access_method
default_tablespace default_text_search_config default_toast_compression default_transaction_isolation dynamic_library_path
dynamic_shared_memory_type event_source extension_control_path external_pid_file file_copy_method file_extend_method hba_file
huge_pages icu_validation_level ident_file intervalstyle io_method jit_provider krb_server_keyfile lc_messages lc_monetary
lc_numeric lc_time listen_addresses local_preload_libraries log_connections log_destination log_directory log_error_verbosity
log_filename log_line_prefix log_min_error_statement log_min_messages log_statement log_timezone oauth_validator_libraries
output_plugin_libraries password_encryption plan_cache_mode primary_slot_name promote_trigger_file recovery_init_sync_method
recovery_prefetch recovery_target recovery_target_action recovery_target_lsn recovery_target_name recovery_target_time
recovery_target_timeline recovery_target_xid search_path session_preload_libraries session_replication_role shared_memory_type
shared_preload_libraries ssl_ca_file ssl_cert_file ssl_ciphers ssl_crl_dir ssl_crl_file ssl_dh_params_file ssl_ecdh_curve
ssl_groups ssl_key_file ssl_max_protocol_version ssl_min_protocol_version ssl_tls13_ciphers stats_fetch_consistency
stats_temp_directory synchronized_standby_slots synchronous_commit synchronous_standby_names syslog_facility syslog_ident
temp_tablespaces timezone timezone_abbreviations track_functions unix_socket_directories unix_socket_group wal_compression
wal_level wal_sync_method xmlbinary xmloption`)

// extensions lists the extensions that have no parameter for a credential.
var extensions = []string{"auto_explain", "cron", "pg_prewarm", "pg_stat_statements", "pgaudit", "pghad", "pghad_hold"}

// Parameter returns the value of a PostgreSQL parameter if it is safe to show, and otherwise Mark.
func Parameter(name, value string) string {
	name = strings.ToLower(name)
	extension, _, isCustom := strings.Cut(name, ".")
	switch {
	case value == "",
		isCustom && slices.Contains(extensions, extension),
		!isCustom && quantity.MatchString(value), // An application's own number could be a PIN.
		slices.Contains(textParameters, name):
		return value
	}
	return Mark
}

// ruleOptions lists the authentication options of pg_hba.conf. The value is true if the option's
// value is safe to show.
var ruleOptions = map[string]bool{
	"clientcert": true, "clientname": true, "map": true,
	"compat_realm": true, "include_realm": true, "krb_realm": true, "upn_username": true,
	"pamservice": true, "pam_use_hostname": true,
	"delegate_ident_mapping": true, "issuer": true, "scope": true, "validator": true,
	"ldapbasedn": true, "ldapbinddn": true, "ldapport": true, "ldapprefix": true, "ldapscheme": true, "ldapsearchattribute": true,
	"ldapsearchfilter": true, "ldapserver": true, "ldapsuffix": true, "ldaptls": true, "ldapbindpasswd": false, "ldapurl": false,
	"radiusidentifiers": true, "radiusports": true, "radiusservers": true, "radiussecrets": false,
}

var (
	// ruleField matches a comment, or a field of a rule with its quotes and the rest of its list.
	ruleField = regexp.MustCompile(`(?s)#.*|(?:"[^"]*"?|,\s*|[^\s"#])+`)
	// optionName matches the start of an option. PostgreSQL ignores quotes in the name.
	optionName = regexp.MustCompile(`^([a-z_]+)=`)
	netmask    = regexp.MustCompile(`^[\da-fA-F]*[.:][\da-fA-F.:]+$`)
)

// Rule returns a line of pg_hba.conf with only its type, database, user, address, method and safe
// options. The line may be invalid.
func Rule(line string) string {
	index := -1
	method := 4 // the index of the last field that is not an option
	return ruleField.ReplaceAllStringFunc(line, func(field string) string {
		index++
		bare := strings.ReplaceAll(field, `"`, "")
		switch {
		case field[0] == '#':
			return "# " + Mark
		case index == 0 && bare == "local":
			method = 3
		case index == 4 && method == 4 && netmask.MatchString(bare):
			method = 5
		}
		name := strings.TrimSuffix(optionName.FindString(bare), "=")
		isSafe, isOption := ruleOptions[name]
		if isOption {
			method = -1 // An invalid rule may lack some of its fields.
		}
		// A comma outside quotes can start another option.
		hasOneOption := !strings.Contains(quoted.ReplaceAllString(field, ""), ",")
		switch {
		case index <= method, isSafe && hasOneOption:
			return field
		case isOption:
			return name + "=" + Mark
		}
		return Mark
	})
}

var quoted = regexp.MustCompile(`"[^"]*"`)

// program matches the name or path of a program, but not an assignment to a variable.
var program = regexp.MustCompile(`^[\w./-]+$`)

// Command returns the program of a command, followed by Mark if the command has arguments.
func Command(argv []string) []string {
	switch {
	case len(argv) == 0:
		return argv
	case !program.MatchString(argv[0]):
		return []string{Mark}
	case len(argv) == 1:
		return argv
	}
	return []string{argv[0], Mark}
}

// Script is like Command for a shell command.
func Script(text string) string { return strings.Join(Command(strings.Fields(text)), " ") }

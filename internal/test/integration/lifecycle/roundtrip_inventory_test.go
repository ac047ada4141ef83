package lifecycle_test

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

// exemptParameters are nobody's choice. Per-session parameters need no exemption, because every
// inventory connects in the same way.
var exemptParameters = []string{
	"shared_memory_size",               // read-only, computed from other parameters
	"shared_memory_size_in_huge_pages", // read-only, computed from shared_memory_size
}

// exemptUnits matches the units that systemd creates and removes by itself.
var exemptUnits = regexp.MustCompile(`^(` + strings.Join([]string{
	// These exist while a user is logged in.
	`session-\w+\.scope`, `user(-runtime-dir)?@\d+\.service`, `user-\d+\.slice`, `run-user-\d+\.mount`,
	// The instances of a template get a slice. The instances themselves are compared.
	`system-.+\.slice`,
}, "|") + `)$`)

// takeInventory returns the state of db1 once it has stopped changing.
func (r *roundTrip) takeInventory() (current inventory) {
	r.t.Helper()
	current = r.readInventory()
	r.until("the inventory to settle", func() error {
		r.check(timectx.Pause(r.t.Context(), 2*time.Second))
		previous := current
		current = r.readInventory()
		if changes := differences(previous, current); len(changes) > 0 {
			return fmt.Errorf("it is still changing: %v", changes)
		}
		return nil
	})
	var lines []string
	for _, subject := range slices.Sorted(maps.Keys(current)) {
		lines = append(lines, subject+": "+current[subject].value)
	}
	r.notef("inventory:\n%s", strings.Join(lines, "\n"))
	return current
}

func (r *roundTrip) readInventory() inventory {
	found := inventory{}
	r.addCatalogs(found)
	r.addUnits(found)
	r.addLog(found)
	r.check(found.addTCPSockets(r.read("cat /proc/net/tcp; test ! -e /proc/net/tcp6 || cat /proc/net/tcp6")))
	found.addUnixSockets(r.read("cat /proc/net/unix"))
	return found
}

// read returns the output of a script on db1, without adding it to the transcript.
func (r *roundTrip) read(script string, args ...string) string {
	r.t.Helper()
	output, _, err := r.output(r.db1, append([]string{"sh", "-ec", script, "sh"}, args...)...)
	r.check(err)
	return output
}

// catalogQuery lists the parameters, access rules, roles and slots. A rule for several users counts
// as one rule per user. A rule for all users is known by its address, or else by its type, "local".
const catalogQuery = `SELECT json_agg(facts) FROM (
	SELECT 'parameter ' || name AS subject, quote_nullable(setting) AS value, ARRAY[name::text, lower(name)] AS names
	FROM pg_settings
	UNION ALL
	SELECT concat_ws(' ', 'access rule', type, database, login, address, netmask, auth_method, options, error), 'present',
		ARRAY[CASE login WHEN 'all' THEN coalesce(address, type) ELSE ltrim(login, '+') END]
	FROM pg_hba_file_rules LEFT JOIN unnest(user_name) AS login ON true
	UNION ALL
	SELECT concat_ws(' ', 'user mapping', map_name, sys_name, pg_username, error), 'present', ARRAY[pg_username, map_name]
	FROM pg_ident_file_mappings
	UNION ALL
	SELECT 'role ' || rolname, concat_ws(' ', to_jsonb(a) - 'oid' - 'rolname' - 'rolpassword', 'password', md5(rolpassword),
		'member of', ARRAY(SELECT roleid::regrole::text FROM pg_auth_members WHERE member = a.oid ORDER BY 1),
		'settings', ARRAY(SELECT setconfig::text FROM pg_db_role_setting WHERE setrole = a.oid ORDER BY setdatabase)),
		ARRAY[rolname::text]
	FROM pg_authid a
	UNION ALL
	SELECT 'slot ' || slot_name, concat_ws(' ', slot_type, plugin, database, 'temporary', temporary, 'two_phase', two_phase,
		'failover', to_jsonb(s) ->> 'failover'), ARRAY[slot_name::text]
	FROM pg_replication_slots s
) facts`

func (r *roundTrip) addCatalogs(found inventory) {
	var records []struct {
		Subject string   `json:"subject"`
		Value   string   `json:"value"`
		Names   []string `json:"names"`
	}
	r.check(json.Unmarshal([]byte(r.mustQuery(catalogQuery)), &records))
	for _, record := range records {
		found[record.Subject] = fact{value: record.Value, names: record.Names}
	}
	for _, name := range exemptParameters {
		delete(found, "parameter "+name)
	}
}

// addUnits adds the units that are loaded, installed or linked. systemd unloads idle units, so an
// inactive unit counts as absent, and so does the lack of an enablement.
func (r *roundTrip) addUnits(found inventory) {
	const show = `timeout 60 sh -c 'while systemctl list-jobs --no-legend | grep -q "^ *[0-9]"; do sleep 0.2; done' || true
		{
			systemctl list-units --all --full --plain --no-legend
			systemctl list-unit-files --full --no-legend
			find /etc/systemd/system -type l -printf '%f\n'
		} | awk '$1 !~ /@\./ { print $1 }' | sort -u | xargs -d '\n' systemctl show --property=Id,ActiveState,UnitFileState --`
	for block := range strings.SplitSeq(r.read(show), "\n\n") {
		properties := map[string]string{}
		for line := range strings.SplitSeq(block, "\n") {
			name, value, _ := strings.Cut(line, "=")
			properties[name] = value
		}
		unit := properties["Id"]
		if exemptUnits.MatchString(unit) {
			continue
		}
		names := []string{unit, strings.TrimSuffix(unit, ".service")}
		if state := properties["ActiveState"]; state != "inactive" {
			found["state of unit "+unit] = fact{value: state, names: names}
		}
		if state := properties["UnitFileState"]; !slices.Contains([]string{"", "disabled", "static"}, state) {
			found["enablement of unit "+unit] = fact{value: state, names: names}
		}
	}
}

// addLog adds the location, mode and rotation of the file that the server logs to.
func (r *roundTrip) addLog(found inventory) {
	dir := r.mustQuery("SHOW data_directory")
	file := r.mustQuery("SELECT pg_current_logfile()")
	var location, rotation string
	var names []string
	if file == "" {
		file = r.read(`readlink "/proc/$(head -n 1 "$1/postmaster.pid")/fd/2"`, dir)
		if !path.IsAbs(file) { // such as socket:[1234]
			kind, _, _ := strings.Cut(file, ":")
			found["log location"] = fact{value: "standard error, a " + kind, names: []string{"journal", "journalctl"}}
			return
		}
		location = file
		names = []string{file}
	} else {
		if !path.IsAbs(file) {
			file = path.Join(dir, file)
		}
		// The collector's file name changes with time, so the directory also identifies the log.
		location = path.Join(path.Dir(file), r.mustQuery("SHOW log_filename"))
		names = []string{file, location, path.Dir(file)}
		rotation = r.mustQuery(`SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_settings WHERE name ~ '^log_.*rotation'`)
	}
	rotation += logrotateDirectives(r.read("cat /etc/logrotate.d/*"), file)
	found["log location"] = fact{value: location, names: names}
	found["log mode"] = fact{value: r.read(`stat --format '%a %U:%G' "$1"`, file), names: names}
	found["log rotation"] = fact{value: cmp.Or(rotation, "none"), names: names}
}

var (
	logrotateComment = regexp.MustCompile(`(?m)^\s*#.*`)
	logrotateStanza  = regexp.MustCompile(`([^{}]*)\{([^}]*)\}`)
)

// logrotateDirectives returns the stanzas of a logrotate configuration that apply to a file.
func logrotateDirectives(config, file string) string {
	var directives strings.Builder
	for _, stanza := range logrotateStanza.FindAllStringSubmatch(logrotateComment.ReplaceAllString(config, ""), -1) {
		for pattern := range strings.FieldsSeq(stanza[1]) {
			if matches, err := path.Match(strings.Trim(pattern, `"'`), file); err == nil && matches {
				directives.WriteString("{" + strings.Join(strings.Fields(stanza[2]), " ") + "}")
			}
		}
	}
	return directives.String()
}

// addTCPSockets adds the listening sockets in the text of /proc/net/tcp and /proc/net/tcp6.
func (i inventory) addTCPSockets(table string) error {
	const listening = "0A"
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) < 4 || fields[3] != listening {
			continue
		}
		hexAddress, hexPort, _ := strings.Cut(fields[1], ":")
		var raw []byte
		for digits := range slices.Chunk([]byte(hexAddress), 8) { // 32-bit words in host byte order
			word, err := strconv.ParseUint(string(digits), 16, 32)
			if err != nil {
				return fmt.Errorf("invalid address in %q: %w", line, err)
			}
			raw = binary.NativeEndian.AppendUint32(raw, uint32(word))
		}
		port, err := strconv.ParseUint(hexPort, 16, 16)
		if err != nil {
			return fmt.Errorf("invalid port in %q: %w", line, err)
		}
		address, _ := netip.AddrFromSlice(raw) // the kernel prints 4 or 16 bytes
		i.addSocket(address.Unmap().String(), fmt.Sprint(port))
	}
	return nil
}

// addUnixSockets adds the listening sockets in the text of /proc/net/unix.
func (i inventory) addUnixSockets(table string) {
	const listening = "00010000"
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) < 8 || fields[3] != listening {
			continue
		}
		file := strings.Replace(fields[7], "/var/run/", "/run/", 1) // /var/run is a link to /run
		if strings.HasPrefix(file, "/run/user/") {
			continue // These exist while a user is logged in.
		}
		if dir, port, ok := strings.Cut(file, "/.s.PGSQL."); ok {
			i.addSocket(dir, port)
		} else {
			i["socket "+file] = fact{value: "listening", names: []string{file, path.Dir(file)}}
		}
	}
}

func (i inventory) addSocket(address, port string) {
	i["socket "+address+" port "+port] = fact{value: "listening", names: []string{address}, port: port}
}

package conf

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// CheckHBA validates a line of pg_hba.conf. It reports only errors that prevent every supported
// PostgreSQL version from starting. Checks that depend on the version or on build options are left
// to the server.
func CheckHBA(line string) error {
	fields := splitRule(line)
	if len(fields) == 0 {
		return nil
	}
	kind := fields[0].text()
	switch {
	case len(fields[0]) > 1:
		return errors.New("multiple connection types; write one line for each")
	case slices.Contains([]string{"include", "include_if_exists", "include_dir"}, kind): // PostgreSQL 16 and later
		return nil
	case !slices.Contains([]string{"local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc"}, kind):
		return fmt.Errorf("invalid connection type %q; use local, host, hostssl, hostnossl, hostgssenc or hostnogssenc, followed by database, user, address and method", kind)
	}
	rest := fields[1:]
	for _, what := range []string{"database", "user"} {
		if len(rest) == 0 {
			return fmt.Errorf("missing %s; the fields are type, database, user, address (except for local) and method", what)
		}
		rest = rest[1:]
	}
	if kind != "local" {
		var err error
		if rest, err = skipAddress(rest); err != nil {
			return err
		}
	}
	return checkMethod(kind, rest)
}

// ruleField is a field of a pg_hba.conf line: one word or a comma-separated list.
type ruleField []string

func (f ruleField) text() string { return strings.Join(f, ",") }

// splitRule splits a line into fields as PostgreSQL does.
func splitRule(line string) []ruleField {
	const blank = " \t\r"
	var fields []ruleField
	for rest := strings.TrimLeft(line, blank); rest != "" && rest[0] != '#'; rest = strings.TrimLeft(rest, blank) {
		field := ruleField{}
		more := true
		for more {
			var word string
			word, rest, more = nextWord(strings.TrimLeft(rest, blank))
			field = append(field, word)
		}
		fields = append(fields, field)
	}
	return fields
}

// nextWord reads up to white space, a comment or a comma, and reports whether it stopped at a
// comma.
func nextWord(text string) (word, rest string, more bool) {
	var b strings.Builder
	quoted := false
	for i, c := range []byte(text) {
		switch {
		case c == '"':
			quoted = !quoted
		case !quoted && c == ',':
			return b.String(), text[i+1:], true
		case !quoted && strings.IndexByte(" \t\r#", c) >= 0:
			return b.String(), text[i:], false
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), "", false
}

// skipAddress validates the client address and returns the fields that follow it. The address can
// be a host name, a CIDR address, or an IP address with a separate mask.
func skipAddress(fields []ruleField) ([]ruleField, error) {
	if len(fields) == 0 {
		return nil, errors.New("missing address; specify one such as 10.0.0.0/8 or all, followed by the method")
	}
	address := fields[0].text()
	rest := fields[1:]
	if len(fields[0]) > 1 {
		return nil, fmt.Errorf("multiple addresses %s; write one line for each", address)
	}
	name, mask, hasMask := strings.Cut(address, "/")
	ip, err := netip.ParseAddr(name)
	switch {
	case err != nil && hasMask:
		return nil, fmt.Errorf("invalid CIDR address %q; use an address such as 10.0.0.0/8, or a host name without a slash", address)
	case err != nil:
		return rest, nil //nolint:nilerr // a host name, all, samehost or samenet
	case hasMask:
		if bits, err := strconv.Atoi(mask); err != nil || bits < 0 || bits > ip.BitLen() {
			return nil, fmt.Errorf("invalid mask in %s: must be a number from 0 to %d", address, ip.BitLen())
		}
		return rest, nil
	case len(rest) == 0:
		return nil, fmt.Errorf("missing mask and method after address %s; use %s/%d for a single host, followed by the method", address, address, ip.BitLen())
	}
	if separateMask, err := netip.ParseAddr(rest[0].text()); err != nil || separateMask.BitLen() != ip.BitLen() {
		return nil, fmt.Errorf("missing mask for address %s; use %s/%d for a single host", address, address, ip.BitLen())
	}
	return rest[1:], nil
}

// ruleMethods lists the authentication methods of all supported PostgreSQL versions.
var ruleMethods = []string{
	"trust", "reject", "scram-sha-256", "md5", "password", "gss", "sspi", "ident", "peer", "ldap", "radius", "cert", "pam", "bsd", "oauth",
}

func checkMethod(kind string, fields []ruleField) error {
	if len(fields) == 0 {
		return errors.New("missing authentication method; specify one such as scram-sha-256")
	}
	method := fields[0].text()
	switch {
	case !slices.Contains(ruleMethods, method):
		return fmt.Errorf("invalid authentication method %q; use one of %s", method, strings.Join(ruleMethods, ", "))
	case method == "peer" && kind != "local":
		return errors.New("peer authentication works only for local connections; use scram-sha-256, or use local instead of " + kind)
	case method == "cert" && kind != "hostssl":
		return errors.New("cert authentication requires an encrypted connection; use hostssl instead of " + kind)
	case method == "gss" && kind == "local":
		return errors.New("gss authentication does not work for local connections; use peer or scram-sha-256")
	}
	for _, option := range fields[1:] {
		for _, word := range option {
			if !strings.Contains(word, "=") {
				return fmt.Errorf("unexpected %q after method %s, where only options such as map=NAME are allowed; remove it, or put the fields in this order: "+
					"type, database, user, address, method", word, method)
			}
		}
	}
	return nil
}

// namesReplicationRole reports whether a line is a rule for TCP connections that names the
// replication role.
func (cfg *Config) namesReplicationRole(line string) bool {
	fields := splitRule(line)
	return len(fields) > 2 && strings.HasPrefix(fields[0].text(), "host") && slices.Contains(fields[2], cfg.ReplicationUser)
}

// endsExceptions reports whether a line could admit the replication role over TCP without naming it.
// Only the user's rules before the first such line apply to that role.
func (cfg *Config) endsExceptions(line string) bool {
	fields := splitRule(line)
	if len(fields) == 0 || fields[0].text() == "local" || cfg.namesReplicationRole(line) {
		return false
	}
	return len(fields) < 3 || slices.ContainsFunc(fields[2], func(user string) bool { return user == "all" || strings.ContainsAny(user, "+@/") })
}

// ReplicationRules implements pgctl.CheckReplicationRules.
func (c *Files) ReplicationRules() (open, ignored []string) {
	ended := false
	for _, line := range c.HBA {
		ended = ended || c.endsExceptions(line)
		guarded := slices.ContainsFunc(splitRule(line), func(f ruleField) bool {
			return f.text() == "cert" || f.text() == "reject" || strings.HasPrefix(f.text(), "clientcert=verify-")
		})
		switch {
		case !c.clientCertificates() || !c.namesReplicationRole(line):
		case ended:
			ignored = append(ignored, line)
		case !guarded:
			open = append(open, line)
		}
	}
	return open, ignored
}

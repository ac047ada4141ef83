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
	fields := SplitRule(line)
	if len(fields) == 0 {
		return nil
	}
	kind := fields[0].Value()
	switch {
	case len(fields[0]) > 1:
		return errors.New("multiple connection types; write one line for each")
	case slices.Contains(includeDirectives, kind):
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

// skipAddress validates the client address and returns the fields that follow it. The address can
// be a host name, a CIDR address, or an IP address with a separate mask.
func skipAddress(fields []Field) ([]Field, error) {
	if len(fields) == 0 {
		return nil, errors.New("missing address; specify one such as 10.0.0.0/8 or all, followed by the method")
	}
	address := fields[0].Value()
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
	if separateMask, err := netip.ParseAddr(rest[0].Value()); err != nil || separateMask.BitLen() != ip.BitLen() {
		return nil, fmt.Errorf("missing mask for address %s; use %s/%d for a single host", address, address, ip.BitLen())
	}
	return rest[1:], nil
}

// ruleMethods lists the authentication methods of all supported PostgreSQL versions.
var ruleMethods = []string{
	"trust", "reject", "scram-sha-256", "md5", "password", "gss", "sspi", "ident", "peer", "ldap", "radius", "cert", "pam", "bsd", "oauth",
}

func checkMethod(kind string, fields []Field) error {
	if len(fields) == 0 {
		return errors.New("missing authentication method; specify one such as scram-sha-256")
	}
	method := fields[0].Value()
	switch {
	case !slices.Contains(ruleMethods, method):
		method, _, _ = strings.Cut(method, "=") // It may be an option with a password.
		return fmt.Errorf("invalid authentication method %q; use one of %s", method, strings.Join(ruleMethods, ", "))
	case method == "peer" && kind != "local":
		return errors.New("peer authentication works only for local connections; use scram-sha-256, or use local instead of " + kind)
	case method == "cert" && kind != "hostssl":
		return errors.New("cert authentication requires an encrypted connection; use hostssl instead of " + kind)
	case method == "gss" && kind == "local":
		return errors.New("gss authentication does not work for local connections; use peer or scram-sha-256")
	}
	for i, option := range fields[1:] {
		for j, token := range option {
			switch {
			case strings.Contains(token.Value, "="):
			case i > 0 || j > 0: // The token may be the rest of a password.
				return errors.New("an option is not in the form NAME=VALUE; put a value that contains a space or a comma in double quotes")
			default:
				return fmt.Errorf("unexpected %q after method %s, where only options such as map=NAME are allowed; remove it, or put the fields in this order: "+
					"type, database, user, address, method", token.Value, method)
			}
		}
	}
	return nil
}

// namesReplicationRole reports whether a line is a rule for TCP connections that names the
// replication role.
func (cfg *Config) namesReplicationRole(line string) bool {
	fields := SplitRule(line)
	return len(fields) > 2 && strings.HasPrefix(fields[0].Value(), "host") && fields[2].Contains(cfg.ReplicationUser)
}

// endsExceptions reports whether a line could admit the replication role over TCP without naming it.
// Only the user's rules before the first such line apply to that role.
func (cfg *Config) endsExceptions(line string) bool {
	fields := SplitRule(line)
	if len(fields) == 0 || fields[0].Value() == "local" || cfg.namesReplicationRole(line) {
		return false
	}
	if len(fields) < 3 {
		return true // The line may include a file with any rules.
	}
	// A group (+), a file (@) or a regular expression (/) may cover the role.
	return slices.ContainsFunc(fields[2], func(user Token) bool {
		return user.Value == "all" || strings.ContainsAny(user.Value, "+@/")
	})
}

// endsLocalExceptions is like endsExceptions, but for logins on the socket.
func (cfg *Config) endsLocalExceptions(line string) bool {
	rule := SplitRule(line)
	if rule.IsInclude() {
		return true
	}
	if len(rule) < 3 || rule[0].Value() != "local" {
		return false
	}
	return !rule[2].Contains(cfg.ReplicationUser) && rule[2].MayCover(cfg.ReplicationUser)
}

// ReplicationRules implements servercheck.Inspector.CheckReplicationRules.
func (c *Files) ReplicationRules() (open, ignored []string) {
	ended := false
	for _, line := range c.HBA {
		ended = ended || c.endsExceptions(line)
		guarded := slices.ContainsFunc(SplitRule(line), func(f Field) bool {
			return f.Value() == "cert" || f.Value() == "reject" || strings.HasPrefix(f.Value(), "clientcert=verify-")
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

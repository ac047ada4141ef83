package convert

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	// ruleField matches a field of pg_hba.conf or pg_ident.conf, or a comment.
	ruleField = regexp.MustCompile(`#.*|(?:"[^"]*"|,\s*|[^\s"#])+`)
	nameFile  = regexp.MustCompile(`(^|,)\s*@[^,"]+`)
)

// readRules returns the fields of each rule in a file. It expands the references to other files, which
// the replicas would not have.
func readRules(path string, depth int) (rules [][]string, _ error) {
	text, err := os.ReadFile(path) //nolint:gosec // the server's own file
	if err != nil {
		return nil, err
	} else if depth > 10 { // PostgreSQL's limit
		return nil, errors.New(path + " includes itself")
	}
	resolve := func(name string) string {
		name = strings.Trim(name, `"`)
		if filepath.IsAbs(name) {
			return name
		}
		return filepath.Join(filepath.Dir(path), name)
	}
	include := func(name string, optional bool) [][]string {
		more, failed := readRules(resolve(name), depth+1)
		if !optional || !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
		return more
	}
	for line := range strings.Lines(strings.NewReplacer("\\\r\n", "", "\\\n", "").Replace(string(text))) {
		switch fields := slices.DeleteFunc(ruleField.FindAllString(line, -1), func(field string) bool { return field[0] == '#' }); {
		case len(fields) == 2 && fields[0] == "include_dir":
			files, _ := filepath.Glob(resolve(fields[1]) + "/[^.]*.conf") // The server has accepted the line.
			for _, file := range files {
				rules = append(rules, include(file, false)...)
			}
		case len(fields) == 2 && (fields[0] == "include" || fields[0] == "include_if_exists"):
			rules = append(rules, include(fields[1], fields[0] != "include")...)
		case len(fields) > 0:
			for i, field := range fields {
				fields[i] = nameFile.ReplaceAllStringFunc(field, func(reference string) string {
					comma, name, _ := strings.Cut(reference, "@")
					return comma + strings.Join(slices.Concat(include(name, false)...), ",")
				})
			}
			rules = append(rules, fields)
		}
	}
	return rules, err
}

func joinRules(rules [][]string) (lines []string) {
	for _, rule := range rules {
		lines = append(lines, strings.Join(rule, " "))
	}
	return lines
}

// planAccess moves the access rules into pghad's configuration.
func (p *Plan) planAccess() error {
	rules, err := readRules(p.Settings["hba_file"], 0)
	ident, errIdent := readRules(p.Settings["ident_file"], 0)
	if !errors.Is(errIdent, fs.ErrNotExist) {
		err = errors.Join(err, errIdent)
	}
	for _, rule := range rules {
		// A server has one list of issuers, and any of them could issue a certificate for the superuser.
		if len(rule) > 4 && slices.ContainsFunc(rule[4:], func(field string) bool {
			return field == "cert" || field == "clientcert=1" || strings.HasPrefix(field, "clientcert=verify")
		}) {
			p.refusef("the rule %q uses client certificates, but only the nodes' certificates can log in to a cluster from pghad init; "+
				"see \"Bootstrapping a cluster\" in /usr/share/doc/pghad/docs/configuration.md", strings.Join(rule, " "))
		}
	}
	// These rules are for pghad psql. The first matching rule decides, so they name only the nodes.
	var lines, hosts []string
	for _, node := range p.Cluster.Nodes {
		if p.Cluster.IsWitness(node.Name) || node == p.Self && p.Passwords[superuser] {
			continue
		}
		address := node.Address
		if ip, err := netip.ParseAddr(address); err == nil {
			address = fmt.Sprintf("%s/%d", ip, ip.BitLen())
		}
		lines = append(lines, "hostssl all postgres "+address+" cert")
		hosts = append(hosts, node.Address)
	}
	if len(hosts) > 0 {
		p.changef("With TLS from %s, the role postgres logs in with a node's certificate. The other access rules remain.", strings.Join(hosts, ", "))
	}
	lines = slices.Concat(lines, joinRules(rules), []string{"hostssl all postgres all cert"})
	for _, network := range p.Cluster.Clients {
		lines = append(lines, "hostssl all all "+network+" scram-sha-256")
	}
	p.setList("postgres.hba", lines)
	p.setList("postgres.ident", joinRules(append(ident, p.keepLocalSuperuser(rules, ident)...)))
	return err
}

// keepLocalSuperuser returns entries for the user name map of pghad's own rule, which comes first and
// applies to every login of the superuser on the socket.
func (p *Plan) keepLocalSuperuser(rules, ident [][]string) (added [][]string) {
	at := slices.IndexFunc(rules, func(rule []string) bool {
		return len(rule) > 3 && rule[0] == "local" && rule[1] == "all" && (rule[2] == "all" || slices.Contains(splitList(rule[2]), superuser))
	})
	switch {
	case at >= 0 && rules[at][3] == "trust":
		return [][]string{{"pghad", "/.", superuser}}
	case at >= 0 && (rules[at][3] == "peer" || rules[at][3] == "ident"):
		for _, entry := range ident {
			if slices.Contains(rules[at], "map="+entry[0]) {
				added = append(added, append([]string{"pghad"}, entry[1:]...))
			}
		}
	default:
		p.changef("On the socket, only the system user postgres can log in as the role postgres. Other users need TCP for that role.")
	}
	return added
}

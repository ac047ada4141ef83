package migrate

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const replicationKey = "postgres.replication."

// roles converts the database roles and their connection options.
func (c *converter) roles() {
	const roles = "postgresql.authentication."
	c.copy("postgres.superuser", roles+"superuser.username")
	c.copy(replicationKey+"user", roles+"replication.username")
	for _, option := range []string{"password", "sslmode", "sslrootcert", "sslcert", "sslkey"} {
		c.copy(replicationKey+option, roles+"replication."+option)
	}
	c.omit("pghad connects as the superuser only over the Unix socket", c.below(roles+"superuser")...)
	c.omit("pghad rewinds with the replication role", c.below(roles+"rewind")...)
	c.remark("role "+c.replicationUser(), "pghad grants it the functions that pg_rewind needs, which can read the server's files, "+
		"and resets its password, expiry and settings; see postgres.replication.manage_role")
}

func (c *converter) replicationUser() string {
	return cmp.Or(c.key(replicationKey+"user"), "replicator")
}

// encrypted reports whether pghad will require TLS for connections between the nodes.
func (c *converter) encrypted() bool {
	return slices.Contains([]string{"require", "verify-ca", "verify-full"}, c.key(replicationKey+"sslmode"))
}

// rules converts pg_hba.conf and pg_ident.conf. All rules are kept, including those for
// replication, which backup tools and the replicas that Patroni still manages depend on.
func (c *converter) rules() {
	hba, err := c.ruleFile("pg_hba", "hba_file")
	if err != nil {
		initial, lines := c.list("bootstrap.pg_hba")
		hba = cleanRules(lines, c.configDir())
		markHandled(initial)
		c.remark("postgresql.pg_hba", fmt.Sprintf("the server's pg_hba.conf could not be read (%s), so postgres.hba has only the rules from bootstrap.pg_hba, "+
			"if any; copy the file's rules there, or clients will be rejected", firstLine(err.Error())))
	}
	if len(hba) > 0 {
		c.set("postgres.hba", hba)
	}
	ident, err := c.ruleFile("pg_ident", "ident_file")
	if len(ident) > 0 {
		c.set("postgres.ident", ident)
	}
	if err != nil && (!errors.Is(err, fs.ErrNotExist) || strings.Contains(strings.Join(hba, " "), "map=")) {
		c.remark("postgresql.pg_ident", fmt.Sprintf("the server's pg_ident.conf could not be read (%s); copy its entries to postgres.ident", firstLine(err.Error())))
	}
	remote := slices.DeleteFunc(c.rulesFor("host", "replication", c.replicationUser()), rule.localOnly)
	if len(remote) > 0 && !c.encrypted() && !slices.ContainsFunc(remote, func(r rule) bool { return r[0] != "hostssl" }) {
		c.set(replicationKey+"sslmode", "require")
		c.report("was set to require, because pg_hba.conf accepts replication from other hosts only with TLS",
			orDefault(c.get("postgresql.authentication.replication.sslmode"), "postgresql.authentication.replication.sslmode"))
	}
}

// ruleFile returns the rules that the server uses. Patroni writes its list to the file only if the
// parameter does not name another file.
func (c *converter) ruleFile(key, parameter string) ([]string, error) {
	standard := filepath.Join(c.configDir(), key+".conf")
	path := cmp.Or(c.get("postgresql.parameters."+parameter).text(), standard)
	if !filepath.IsAbs(path) {
		path = filepath.Join(c.configDir(), path)
	}
	from, lines := c.list("postgresql." + key)
	text, err := c.read(path)
	inFile := cleanRules([]string{string(text)}, filepath.Dir(path))
	if from.text() != "" || len(lines) == 0 || path != standard {
		c.report("was not converted, because Patroni does not write it to "+path, from)
		if len(inFile) > 0 {
			c.remark(path, "its rules were copied; pghad generates the file from its configuration, so make later changes there")
		}
		return inFile, err
	}
	markHandled(from)
	rules := cleanRules(lines, filepath.Dir(path))
	if err == nil && !slices.Equal(inFile, rules) {
		c.report("was converted, but "+path+" has different rules, which were not; compare them", from)
	}
	return rules, nil
}

var (
	// ruleWord matches a field of a rule, or a comment.
	ruleWord = regexp.MustCompile(`#.*|("[^"]*"?|,\s*|[^\s"#,])+`)
	// relativeFile matches the start of a reference to a file with a relative path.
	relativeFile = regexp.MustCompile(`(^include(?:_if_exists|_dir)? "?|[ ,]@"?)([^/"\s])`)
)

// cleanRules removes comments, blank lines and alignment. It makes references to files absolute,
// because the rules move from dir to the data directory.
func cleanRules(lines []string, dir string) []string {
	var rules []string
	text := strings.NewReplacer("\\\r\n", "", "\\\n", "").Replace(strings.Join(lines, "\n"))
	for line := range strings.SplitSeq(text, "\n") {
		if fields := parseRule(line); len(fields) > 0 {
			rules = append(rules, relativeFile.ReplaceAllString(strings.Join(fields, " "), "${1}"+strings.ReplaceAll(dir, "$", "$$")+"/${2}"))
		}
	}
	return rules
}

// rule holds the fields of a line of pg_hba.conf.
type rule []string

func parseRule(line string) rule {
	return slices.DeleteFunc(ruleWord.FindAllString(line, -1), func(word string) bool { return word[0] == '#' })
}

// localOnly reports whether a host rule accepts no connections from other hosts.
func (r rule) localOnly() bool {
	address, _, _ := strings.Cut(r[3], "/")
	ip, _ := netip.ParseAddr(address) // the zero address is not a loopback address
	return ip.IsLoopback() || address == "localhost" || address == "samehost" || slices.Contains(r[4:], "reject")
}

// String returns the rule without its options, which may contain a password.
func (r rule) String() string {
	return strings.Join(slices.DeleteFunc(slices.Clone(r), func(field string) bool {
		return strings.Contains(field, "=") && !strings.HasPrefix(field, "clientcert=") && !strings.HasPrefix(field, "map=")
	}), " ")
}

// rulesFor returns the converted rules that may apply to a connection. The kind is local or host.
func (c *converter) rulesFor(kind, database, user string) []rule {
	matches := func(field, name string, all bool) bool {
		return slices.ContainsFunc(splitList(field), func(item string) bool {
			return strings.Trim(item, `"`) == name || all && (item == "all" || strings.ContainsAny(item[:1], "+@/"))
		})
	}
	lines, _ := c.Keys["postgres.hba"].([]string)
	var found []rule
	for _, line := range lines {
		r := parseRule(line)
		if len(r) >= 4 && strings.HasPrefix(r[0], kind) && matches(r[1], database, database != "replication") && matches(r[2], user, true) {
			found = append(found, r)
		}
	}
	return found
}

// compareRules reports how the rules that pghad puts first in pg_hba.conf change the access of the
// superuser and the replication role.
func (c *converter) compareRules(generated []string) {
	for _, line := range generated {
		ours := parseRule(strings.ReplaceAll(line, `"`, ""))
		if len(ours) < 5 {
			continue
		}
		kind := "host"
		database := ours[1]
		if ours[0] == "local" {
			kind = "local"
			database = "postgres"
		}
		theirs := c.rulesFor(kind, database, ours[2])
		same := len(theirs) > 0 && theirs[0][0] == ours[0] && (slices.Equal(theirs[0][3:], ours[3:]) || slices.Equal(theirs[0][3:], []string{"peer"}))
		if same {
			continue
		}
		effect := "and allows connections that were rejected before"
		if len(theirs) > 0 {
			effect = fmt.Sprintf("so it takes precedence over %q", theirs[0])
		}
		if len(theirs) > 1 {
			effect += fmt.Sprintf(" and %d more", len(theirs)-1)
		}
		c.remark("pg_hba.conf", fmt.Sprintf("pghad puts the rule %q first, %s", ours, effect))
	}
	for _, key := range []string{"postgres.hba", "postgres.ident"} {
		lines, _ := c.Keys[key].([]string)
		if slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line, "include") || strings.Contains(line, " @") }) {
			c.remark(key, "refers to other files, whose rules were not compared; keep those files on every node")
		}
	}
}

// api converts the REST API settings.
func (c *converter) api() {
	if listen := c.get("restapi.listen"); listen != nil {
		host, port := cutPort(listen.text())
		host = strings.Trim(host, "[]")
		if host == "" || host == "*" {
			host = "0.0.0.0"
		}
		c.set("api.listen", net.JoinHostPort(host, cmp.Or(port, "8008")), listen)
	}
	c.copy("api.advertise", "restapi.connect_address")
	c.copy("api.username", "restapi.authentication.username")
	c.copy("api.password", "restapi.authentication.password")
	if user, password, found := strings.Cut(c.get("restapi.auth").text(), ":"); found && c.key("api.username") == "" {
		c.set("api.username", user)
		c.set("api.password", password, c.get("restapi.auth"))
	}
	c.apiTLS()
	c.report("Patroni applies the allowlist only to requests that change something, whereas api.allow also applies to health checks, so it was not set; "+
		"such requests now need only the credentials, unless you list all nodes, load balancers and monitoring hosts in api.allow",
		c.below("restapi.allowlist", "restapi.allowlist_include_members")...)
	if c.key("api.username") == "" && c.Keys["api.tls.client_certificates"] == nil {
		c.agentPassword()
	}
	c.omit("pghad's commands use the api keys", c.below("ctl")...)
}

// apiTLS converts the TLS settings of the REST API.
func (c *converter) apiTLS() {
	verify := c.get("restapi.verify_client")
	if c.get("restapi.certfile").text() == "" {
		c.omit("the API does not use TLS", verify, c.get("restapi.keyfile"), c.get("restapi.cafile"))
		return
	}
	c.copy("api.tls.cert_file", "restapi.certfile")
	c.copy("api.tls.key_file", "restapi.keyfile", "restapi.certfile") // the certificate file may also hold the key
	c.copy("api.tls.ca_file", "restapi.cafile", "ctl.cacert")
	if ca := c.get("ctl.cacert"); ca.text() != c.key("api.tls.ca_file") {
		c.report("pghad verifies both clients and other nodes with api.tls.ca_file; add this CA to that file", ca)
	}
	if insecure := c.get("ctl.insecure"); insecure.isTrue() {
		c.report("pghad always verifies the other nodes' certificates, which must cover api.advertise and be signed by api.tls.ca_file", insecure)
	}
	c.report("pghad cannot read an encrypted key; remove the passphrase from the key file", c.get("restapi.keyfile_password"))
	switch verify.text() {
	case "required":
		c.set("api.tls.client_certificates", true, verify)
		if cert := c.get("ctl.certfile"); cert.text() != c.key("api.tls.cert_file") {
			c.report("pghad presents api.tls.cert_file to other nodes, so that certificate must also allow client authentication", cert)
		}
	case "optional":
		c.report("requests that change something now need the API password instead of a client certificate; "+
			"api.tls.client_certificates would also require a certificate for health checks", verify)
	case "none":
		c.omit("client certificates are not required by default", verify)
	}
}

// agentPassword sets the API password with which the nodes authenticate each other. It is derived
// from the replication password, so that every node computes the same value.
func (c *converter) agentPassword() {
	secret := c.key(replicationKey + "password")
	if secret == "" || c.key("api.listen") == "" {
		return
	}
	code := hmac.New(sha256.New, []byte(secret))
	code.Write([]byte("agents of cluster " + c.get("scope").text()))
	c.set("api.username", "pghad")
	c.set("api.password", hex.EncodeToString(code.Sum(nil)))
	c.remark("restapi", "has no authentication, which pghad requires for requests that change something; "+
		"api.username and api.password were generated, and are the same on all nodes")
}

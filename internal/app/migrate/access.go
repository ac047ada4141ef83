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
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg"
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

func (c *converter) limitsReplication() bool { return c.Keys[replicationKey+"limit_by_hba"] == true }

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
		// These rules have admitted all of Patroni's members, so they admit pghad's nodes too.
		c.set(replicationKey+"limit_by_hba", true)
		c.remark("role "+c.replicationUser(), "can replicate, and connect to the database postgres, only from this host and from the addresses "+
			"that the replication rules in postgres.hba allow, with scram-sha-256; add a rule there before you add a node")
	}
	ident, err := c.ruleFile("pg_ident", "ident_file")
	if len(ident) > 0 {
		c.set("postgres.ident", ident)
	}
	if err != nil && (!errors.Is(err, fs.ErrNotExist) || strings.Contains(strings.Join(hba, " "), "map=")) {
		c.remark("postgresql.pg_ident", fmt.Sprintf("the server's pg_ident.conf could not be read (%s); copy its entries to postgres.ident", firstLine(err.Error())))
	}
	remote := slices.DeleteFunc(c.rulesFor("host", "replication", c.replicationUser()), rule.localOnly)
	acceptsPlain := slices.ContainsFunc(remote, func(r rule) bool { return r.kind() != "hostssl" })
	if len(remote) > 0 && !c.encrypted() && !acceptsPlain {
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

// cleanRules removes comments, blank lines and alignment. It makes references to files absolute,
// because the rules move from dir to the data directory.
func cleanRules(lines []string, dir string) []string {
	var rules []string
	for _, r := range conf.SplitRules(strings.Join(lines, "\n")) {
		if r.IsInclude() && !filepath.IsAbs(r[1].Value()) {
			r[1] = conf.Field{pathToken("", dir+"/"+r[1].Value())}
		}
		for _, field := range r {
			for i, token := range field {
				if name, isFile := token.File(); isFile && !filepath.IsAbs(name) {
					field[i] = pathToken("@", dir+"/"+name)
				}
			}
		}
		rules = append(rules, r.String())
	}
	return rules
}

// pathToken returns a token that names a file, with quotes if the path needs them.
func pathToken(prefix, path string) conf.Token {
	text := path
	if strings.ContainsAny(path, " \t\r,#\"") {
		text = pg.QuoteIdentifier(path)
	}
	return conf.Token{Text: prefix + text, Value: prefix + path}
}

// rule holds the fields of a line of pg_hba.conf: the type, databases and users, then an address
// unless the type is local, and then the method and its options.
type rule conf.Rule

func (r rule) kind() string { return r[0].Value() }

// afterUsers returns the values of the address, the method and the options.
func (r rule) afterUsers() (values []string) {
	for _, field := range r[3:] {
		values = append(values, field.Value())
	}
	return values
}

// localOnly reports whether a host rule accepts no connections from other hosts.
func (r rule) localOnly() bool {
	values := r.afterUsers()
	if slices.Contains(values[1:], "reject") {
		return true
	}
	address, _, _ := strings.Cut(values[0], "/")
	ip, _ := netip.ParseAddr(address) // the zero address is not a loopback address
	return ip.IsLoopback() || address == "localhost" || address == "samehost"
}

// String returns the rule without its options, which may contain a password.
func (r rule) String() string {
	shown := slices.DeleteFunc(slices.Clone(r), func(field conf.Field) bool {
		option, _, isOption := strings.Cut(field.Value(), "=")
		return isOption && option != "clientcert" && option != "map"
	})
	return conf.Rule(shown).String()
}

// mayApply reports whether the rule may apply to a connection. The kind is local or host.
func (r rule) mayApply(kind, database, user string) bool {
	if len(r) < 4 || !strings.HasPrefix(r.kind(), kind) {
		return false
	}
	databases := r[1]
	users := r[2]
	// Not even the keyword all covers replication connections.
	coversDatabase := databases.Contains(database) || database != "replication" && mayCoverOthers(databases)
	coversUser := users.Contains(user) || mayCoverOthers(users)
	return coversDatabase && coversUser
}

// mayCoverOthers reports whether a field may cover names that it does not list, through the keyword
// all, a group (+), a file (@) or a regular expression (/), which may be quoted.
func mayCoverOthers(field conf.Field) bool {
	return field.HasKeyword("all") || slices.ContainsFunc(field, func(token conf.Token) bool {
		return strings.ContainsAny(token.Text[:1], "+@") || strings.HasPrefix(token.Value, "/")
	})
}

// hasEffectOf reports whether a user's rule authenticates like one that pghad generates.
func (r rule) hasEffectOf(generated rule) bool {
	if r.kind() != generated.kind() {
		return false
	}
	own := r.afterUsers()
	return slices.Equal(own, generated.afterUsers()) || slices.Equal(own, []string{"peer"})
}

// rulesFor returns the converted rules that may apply to a connection. The kind is local or host.
func (c *converter) rulesFor(kind, database, user string) []rule {
	lines, _ := c.Keys["postgres.hba"].([]string)
	var found []rule
	for _, line := range lines {
		if r := rule(conf.SplitRule(line)); r.mayApply(kind, database, user) {
			found = append(found, r)
		}
	}
	return found
}

// compareRules reports how the rules that pghad puts first in pg_hba.conf change the access of the
// superuser and the replication role.
func (c *converter) compareRules(generated []string) {
	for _, line := range generated {
		ours := rule(conf.SplitRule(line))
		if len(ours) < 5 || ours.kind() != "local" && c.limitsReplication() { // See rules for that note.
			continue
		}
		kind := "host"
		database := ours[1].Value()
		if ours.kind() == "local" {
			kind = "local"
			database = "postgres"
		}
		theirs := c.rulesFor(kind, database, ours[2].Value())
		if len(theirs) > 0 && theirs[0].hasEffectOf(ours) {
			continue
		}
		effect := "and allows connections that were rejected before"
		if len(theirs) > 0 {
			effect = fmt.Sprintf("so it takes precedence over %q", theirs[0])
		}
		if len(theirs) > 1 {
			effect += fmt.Sprintf(" and %d more", len(theirs)-1)
		}
		unquoted := strings.ReplaceAll(ours.String(), `"`, "")
		c.remark("pg_hba.conf", fmt.Sprintf("pghad puts the rule %q first, %s", unquoted, effect))
	}
	for _, key := range []string{"postgres.hba", "postgres.ident"} {
		lines, _ := c.Keys[key].([]string)
		if slices.ContainsFunc(lines, refersToFile) {
			c.remark(key, "refers to other files, whose rules were not compared; keep those files on every node")
		}
	}
}

func refersToFile(line string) bool {
	r := conf.SplitRule(line)
	return r.IsInclude() || slices.ContainsFunc(slices.Concat(r...), func(token conf.Token) bool {
		_, isFile := token.File()
		return isFile
	})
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

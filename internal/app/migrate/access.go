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
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/conf"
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
func (c *converter) rules() error {
	// The rules in bootstrap.pg_hba are no substitute for the file, which may have become stricter.
	hba, err := c.ruleFile("pg_hba", "hba_file")
	if err != nil {
		c.remark("postgresql.pg_hba", fmt.Sprintf("the server's pg_hba.conf could not be read (%s); "+
			"copy its rules to postgres.hba, or clients and replicas will be rejected", firstLine(err.Error())))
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
	for _, key := range []string{"postgres.hba", "postgres.ident"} {
		lines, _ := c.Keys[key].([]string)
		if slices.ContainsFunc(lines, refersToFile) {
			c.remark(key, "refers to other files; keep those files on every node")
		}
	}
	c.remark("pg_hba.conf", "on the Unix socket, only the server's system user can log in as the superuser, and it needs no password")
	return c.replicationRules(conf.SplitRules(strings.Join(hba, "\n")))
}

// errUncertainRules means that pghad cannot derive the nodes' access from the rules for replication.
var errUncertainRules = errors.New("could not determine which addresses may replicate")

// replicationRules limits pghad's rules for the other nodes to Patroni's rules for replication. Those
// have admitted all of Patroni's members, so they admit pghad's nodes too.
func (c *converter) replicationRules(hba []conf.Rule) error {
	role := c.replicationUser()
	c.set(replicationKey+"limit_by_hba", true)
	c.remark("role "+role, "can replicate, and connect to the database postgres, only from this host and as the replication rules "+
		"in postgres.hba allow, with at least scram-sha-256; add a rule there before you add a node")
	certain, uncertain := conf.RulesForReplication(hba, role)
	remote := slices.DeleteFunc(certain, func(r conf.HostRule) bool { return r.Rejects() || r.IsLocal() })
	if uncertain != nil && len(remote) == 0 {
		return fmt.Errorf("%w: the rule %q may or may not cover the role %s; in Patroni's pg_hba, put rules that admit this role "+
			"from all nodes before it", errUncertainRules, uncertain, role)
	}
	if uncertain != nil {
		c.remark("role "+role, fmt.Sprintf("the replication rules before %q must admit all nodes, because pghad cannot tell whether that rule covers the role", uncertain))
	}
	acceptsPlain := slices.ContainsFunc(remote, func(r conf.HostRule) bool { return r.Type != "hostssl" })
	if len(remote) > 0 && !c.encrypted() && !acceptsPlain {
		c.set(replicationKey+"sslmode", "require")
		c.report("was set to require, because pg_hba.conf accepts replication from other hosts only with TLS",
			orDefault(c.get("postgresql.authentication.replication.sslmode"), "postgresql.authentication.replication.sslmode"))
	}
	return nil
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
	// After a takeover, the file also has pghad's own rules.
	if err == nil && !slices.Equal(inFile, rules) && !strings.HasPrefix(string(text), conf.GeneratedBy) {
		c.report("was not converted, because the server uses different rules, which were copied from "+path+"; compare them", from)
		return inFile, nil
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
		text = pgquote.Identifier(path)
	}
	return conf.Token{Text: prefix + text, Value: prefix + path}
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
	c.apiAllowlist()
	if c.key("api.username") == "" && c.Keys["api.tls.client_certificates"] == nil {
		c.agentPassword()
	}
	c.omit("pghad's commands use the api keys", c.below("ctl")...)
}

// apiAllowlist converts the limits on requests that change something. pghad always accepts those from
// the nodes, so a list with only the loopback address excludes all other hosts.
func (c *converter) apiAllowlist() {
	const key = "api.allow_changes"
	onlyNodes := []string{"127.0.0.1"}
	list, addresses := c.list("restapi.allowlist")
	members := c.get("restapi.allowlist_include_members")
	verify := c.get("restapi.verify_client")
	switch {
	case strings.EqualFold(verify.text(), "optional") && c.key("api.tls.cert_file") != "":
		c.set(key, onlyNodes)
		c.report("pghad cannot require a client certificate only for requests that change something, so it accepts those only from the nodes, "+
			"with the API password; add other hosts to "+key, verify, list, members)
	case len(addresses) > 0:
		c.set(key, addresses, list)
		c.omit("the nodes can always request changes", members)
	case members.isTruthy():
		c.set(key, onlyNodes, members)
		c.omit("the list is empty", list)
	default:
		c.omit("all addresses can request changes", list, members)
	}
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
	switch strings.ToLower(verify.text()) {
	case "required":
		c.set("api.tls.client_certificates", true, verify)
		if cert := c.get("ctl.certfile"); cert.text() != c.key("api.tls.cert_file") {
			c.report("pghad presents api.tls.cert_file to other nodes, so that certificate must also allow client authentication", cert)
		}
	case "none":
		c.omit("client certificates are not required by default", verify)
	}
}

// apiPasswordFile is where the operator puts an API password that cannot be derived.
const apiPasswordFile = "/etc/pghad/api-password" //nolint:gosec // a path

// agentPassword sets the API password with which the nodes authenticate each other. Every node must
// get the same value. That password can change the access rules, so it is derived only from a secret
// that is as powerful: the superuser's password.
func (c *converter) agentPassword() {
	const missing = "has no authentication, which pghad requires for requests that change something; "
	if c.key("api.listen") == "" {
		return
	}
	c.set("api.username", "pghad")
	superuser := c.get("postgresql.authentication.superuser.password").text()
	if superuser == "" {
		c.set("api.password_file", apiPasswordFile)
		c.remark("restapi", missing+"create a password with openssl rand -hex 16 | sudo install -D -m 600 -o postgres /dev/stdin "+
			apiPasswordFile+", and copy that file to all nodes")
		return
	}
	// The replication password makes it harder to guess the superuser's from the result.
	code := hmac.New(sha256.New, []byte(superuser+"\x00"+c.key(replicationKey+"password")))
	code.Write([]byte("agents of cluster " + c.get("scope").text()))
	c.set("api.password", hex.EncodeToString(code.Sum(nil)))
	c.remark("restapi", missing+"api.username and api.password were generated, and are the same on all nodes that have the same "+
		"superuser and replication passwords")
}

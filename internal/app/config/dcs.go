package config

import (
	"fmt"
	"maps"
	"net"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/dcs"
)

// These constants are the values of dcs.type.
const (
	StoreEtcd      = "etcd"
	StoreZooKeeper = "zookeeper"
	StoreEmbedded  = "embedded"

	StoreKubernetes = "kubernetes"
	StoreConsul     = "consul"
	StoreS3         = "s3"
	StoreDynamoDB   = "dynamodb"
)

// stores returns all values of dcs.type.
func stores() []string {
	return []string{StoreEtcd, StoreZooKeeper, StoreEmbedded, StoreKubernetes, StoreConsul, StoreS3, StoreDynamoDB}
}

// zooKeeperPort is ZooKeeper's default client port.
const zooKeeperPort = 2181

// DCS holds the settings for connecting to the store.
type DCS struct {
	Type         string
	Endpoints    []string
	Chroot       string   // ZooKeeper only
	ACL          []string // ZooKeeper only; see ParseACL
	Username     string
	Password     Secret
	PasswordFile string
	TLS          TLS
	Embedded     Embedded

	Kubeconfig      string // Kubernetes only; empty to use the pod's service account
	Bucket          string // S3 only
	Table           string // DynamoDB only
	Region          string // S3 and DynamoDB only
	RegisterService bool   // Consul only
}

// endpointsOptional reports whether the store can be located without dcs.endpoints.
func (d DCS) endpointsOptional() bool {
	return slices.Contains([]string{StoreKubernetes, StoreConsul, StoreS3, StoreDynamoDB}, d.Type)
}

// TLS holds the TLS settings for connections to the store.
type TLS struct {
	CAFile     string
	CertFile   string
	KeyFile    string
	ServerName string
}

// IsZero reports whether no TLS setting is present.
func (t TLS) IsZero() bool { return t == TLS{} }

// Embedded holds the settings of the embedded etcd.
type Embedded struct {
	Members map[string]string // peer URLs by node name
	Listen  string            // client URL of this node's member
	DataDir string
}

// Addresses returns each endpoint as host:port.
func (d DCS) Addresses() []string {
	addresses := make([]string, 0, len(d.Endpoints))
	for _, endpoint := range d.Endpoints {
		if d.Type != StoreZooKeeper {
			if u, err := url.Parse(endpoint); err == nil { // already validated
				addresses = append(addresses, u.Host)
			}
			continue
		}
		if host, port, err := net.SplitHostPort(endpoint); err == nil {
			addresses = append(addresses, net.JoinHostPort(host, port))
		} else {
			addresses = append(addresses, net.JoinHostPort(strings.Trim(endpoint, "[]"), strconv.Itoa(zooKeeperPort)))
		}
	}
	return addresses
}

func (l *loader) checkDCS() {
	c := l.config.DCS
	if !slices.Contains(stores(), c.Type) {
		return // checkChoices reports the unknown type
	}
	l.checkEndpoints()
	switch {
	case !c.Password.IsZero() && c.Username == "" && c.Type != StoreConsul:
		l.at("dcs.password", "requires a user name; set dcs.username")
	case c.Password.IsZero() && c.Username != "":
		l.at("dcs.username", "requires a password; set dcs.password_file")
	}
	if (c.TLS.CertFile == "") != (c.TLS.KeyFile == "") {
		l.at("dcs.tls", "cert_file and key_file must be set together")
	}
	if c.Type == StoreZooKeeper {
		l.checkZooKeeper()
	}
	for _, key := range l.keys {
		of := storesFor(key.Name)
		forOtherStores := len(of) > 0 && !slices.Contains(of, c.Type)
		if forOtherStores && l.isSet(key.Name) && !reflect.ValueOf(key.field(l.config)).Elem().IsZero() {
			l.at(key.Name, fmt.Sprintf("applies only to dcs.type %s, but the type is %s; remove the key or set dcs.type: %s", strings.Join(of, " and "), c.Type, of[0]))
		}
	}
	for _, place := range []struct{ kind, key, value string }{{StoreS3, "dcs.bucket", c.Bucket}, {StoreDynamoDB, "dcs.table", c.Table}} {
		if c.Type == place.kind && place.value == "" {
			l.at(place.key, "is required; set it to an existing bucket or table")
		}
	}
}

// storesFor returns the store types that a key applies to, or nil if it applies to all of them.
func storesFor(key string) []string {
	switch {
	case key == "dcs.chroot" || key == "dcs.acl":
		return []string{StoreZooKeeper}
	case strings.HasPrefix(key, "dcs.embedded."):
		return []string{StoreEmbedded}
	}
	return map[string][]string{
		"dcs.kubeconfig": {StoreKubernetes}, "dcs.register_service": {StoreConsul}, "dcs.bucket": {StoreS3}, "dcs.table": {StoreDynamoDB},
		"dcs.region": {StoreS3, StoreDynamoDB},
	}[key]
}

func (l *loader) checkEndpoints() {
	c := l.config.DCS
	example := "http://10.0.0.1:2379"
	validate := l.endpoint
	if c.Type == StoreZooKeeper {
		example = "10.0.0.1:2181"
		validate = zooKeeperEndpoint
	}
	if c.endpointsOptional() {
		example = "https://10.0.0.1:8501"
		validate = serviceEndpoint
	}
	if c.Type == StoreKubernetes && len(c.Endpoints) > 0 {
		l.at("dcs.endpoints", "must not be set for kubernetes; the API server is taken from the pod's environment or from dcs.kubeconfig")
		return
	}
	if len(c.Endpoints) == 0 && !c.endpointsOptional() && !l.opts.CustomStore {
		l.at("dcs.endpoints", "must list at least one server, for example ["+example+"]")
	}
	for _, endpoint := range c.Endpoints {
		if sentence := validate(endpoint); sentence != "" {
			l.at("dcs.endpoints", sentence)
		}
	}
}

// endpoint validates an etcd URL. It returns a description of the problem, or "" if the URL is
// valid. The description never contains a password.
func (l *loader) endpoint(text string) string {
	u, err := url.Parse(text)
	if err != nil || !isHTTP(u) || u.Hostname() == "" {
		return fmt.Sprintf("%q is not a valid URL; use the form http://10.0.0.1:2379", redactUser(text))
	}
	port, err := strconv.Atoi(u.Port())
	hasPath := u.Path != "" && u.Path != "/"
	switch {
	case u.User != nil:
		return "must not contain credentials; use dcs.username and dcs.password_file"
	case err != nil || !validPort(port):
		return fmt.Sprintf("%q needs a port between 1 and 65535, as in http://10.0.0.1:2379", text)
	case hasPath || u.RawQuery != "" || u.Fragment != "":
		return fmt.Sprintf("%q must end after the port; remove the rest", text)
	case u.Scheme == "http" && !l.config.DCS.TLS.IsZero():
		return fmt.Sprintf("%q uses http, but dcs.tls is set; use https or remove dcs.tls", text)
	}
	return ""
}

// serviceEndpoint validates the URL of an HTTP-based store. It returns a description of the
// problem, or "" if the URL is valid.
func serviceEndpoint(text string) string {
	u, err := url.Parse(text)
	isServer := err == nil && isHTTP(u) && u.Host != ""
	if !isServer || u.User != nil {
		return fmt.Sprintf("%q is not a valid URL; use the form https://10.0.0.1:8501", redactUser(text))
	}
	return ""
}

// zooKeeperEndpoint validates a ZooKeeper address and returns a description of the problem, or "".
// It recognizes common mistakes, such as an etcd URL or a whole ZooKeeper connection string.
func zooKeeperEndpoint(text string) string {
	host, digits, err := net.SplitHostPort(text)
	if err != nil {
		host = strings.Trim(text, "[]")
		digits = strconv.Itoa(zooKeeperPort)
	}
	port, err := strconv.Atoi(digits)
	switch {
	case strings.Contains(text, "://"):
		return fmt.Sprintf("%q is a URL, but ZooKeeper needs host:port, as in 10.0.0.1:2181", redactUser(text))
	case strings.Contains(text, ","):
		return fmt.Sprintf("%q contains several addresses; make each one a separate list element", redactUser(text))
	case strings.Contains(text, "/"):
		return fmt.Sprintf("%q contains a path; move the path to dcs.chroot", redactUser(text))
	case err != nil || port < 1 || port > 65535:
		return fmt.Sprintf("%q needs a port between 1 and 65535, as in 10.0.0.1:2181", redactUser(text))
	case host == "" || (net.ParseIP(host) == nil && strings.ContainsAny(host, ":@ \t'\"\\")):
		return fmt.Sprintf("%q is not a valid address; use the form 10.0.0.1:2181", redactUser(text))
	}
	return ""
}

func redactUser(text string) string {
	if i := strings.LastIndexByte(text, '@'); i >= 0 {
		return redacted + text[i:]
	}
	return text
}

func (l *loader) checkZooKeeper() {
	c := l.config.DCS
	if strings.Contains(c.Username, ":") {
		l.at("dcs.username", fmt.Sprintf("%q contains a colon, which ZooKeeper treats as the start of the password; choose another name", c.Username))
	}
	if c.Chroot != "" && c.Chroot != "/" {
		err := dcs.ValidateKey(c.Chroot)
		switch {
		case err != nil:
			sentence := strings.TrimSuffix(strings.TrimPrefix(err.Error(), "key "), ": "+dcs.ErrInvalid.Error())
			l.at("dcs.chroot", sentence+"; use a path such as /pghad")
		case c.Chroot == "/zookeeper" || strings.HasPrefix(c.Chroot, "/zookeeper/"):
			l.at("dcs.chroot", fmt.Sprintf("%q is reserved by ZooKeeper; choose another path, such as /pghad", c.Chroot))
		}
	}
	l.checkACL()
}

// checkEmbedded validates the settings of a node that runs an embedded etcd member.
func (l *loader) checkEmbedded() {
	c := l.config.DCS
	if c.Type != StoreEmbedded || !l.checkMembers() {
		return
	}
	for _, address := range []struct{ key, text string }{
		{"dcs.embedded.listen", c.Embedded.Listen},
		{"dcs.embedded.members", c.Embedded.Members[l.config.Node]},
	} {
		if sentence := c.memberProblem(address.text); sentence != "" {
			l.at(address.key, sentence)
		}
	}
	if inside(c.Embedded.DataDir, l.config.Postgres.DataDir) {
		l.at("dcs.embedded.data_dir", fmt.Sprintf("%s is inside postgres.data_dir and would be copied by a clone; choose a directory outside it", c.Embedded.DataDir))
	}
}

// checkMembers validates the list of embedded etcd members. It reports whether this node is a
// member with a valid client URL.
func (l *loader) checkMembers() bool {
	const members, listen = "dcs.embedded.members", "dcs.embedded.listen"
	c := l.config.DCS
	node := l.config.Node
	switch n := len(c.Embedded.Members); {
	case n == 0:
		l.at(members, "is required; list the peer URL of each member, for example {db1: https://10.0.0.1:2380, db2: https://10.0.0.2:2380, db3: https://10.0.0.3:2380}")
		return false
	case n != len(c.Endpoints):
		l.at(members, fmt.Sprintf("lists %d members, but dcs.endpoints has %d addresses; provide one endpoint for each member", n, len(c.Endpoints)))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Embedded.Members)) {
		if sentence := l.endpoint(c.Embedded.Members[name]); sentence != "" {
			l.at(members, sentence)
		}
	}
	switch _, member := c.Embedded.Members[node]; {
	case !member:
		l.at(members, fmt.Sprintf("does not include this node (%s); use dcs.type: etcd on a node that runs no etcd member", node))
	case c.Embedded.Listen == "":
		l.at(listen, "is required; set it to this node's entry in dcs.endpoints")
	case !slices.Contains(c.Endpoints, c.Embedded.Listen):
		l.at(listen, fmt.Sprintf("%q is not in dcs.endpoints; set it to this node's entry in that list", redactUser(c.Embedded.Listen)))
	default:
		return true
	}
	return false
}

// memberProblem validates a listen URL of this node's etcd member. It returns a description of the
// problem, or "" if the URL is valid.
func (d DCS) memberProblem(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return "" // already reported by checkMembers
	}
	ip := net.ParseIP(u.Hostname())
	switch {
	case ip == nil || ip.IsUnspecified():
		return fmt.Sprintf("%q must contain a specific IP address for the etcd member to listen on, as in https://10.0.0.1:2379", address)
	case !ip.IsLoopback() && !d.TLS.mutual():
		return fmt.Sprintf("%s is reachable from other hosts, which could modify the cluster's records without authentication; "+
			"set ca_file, cert_file and key_file in dcs.tls", address)
	}
	return ""
}

// mutual reports whether all files for mutual TLS authentication are configured.
func (t TLS) mutual() bool { return t.CAFile != "" && t.CertFile != "" && t.KeyFile != "" }

func isHTTP(u *url.URL) bool { return u.Scheme == "http" || u.Scheme == "https" }

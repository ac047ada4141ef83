package setup

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"unicode"

	"github.com/pghad/pghad/internal/app/config"
)

// configuration is the template of a node's configuration file.
var configuration = template.Must(template.New("").Funcs(template.FuncMap{"q": quote, "list": quoteList}).Parse(`# Node {{.Node.Name}} of cluster {{.Cluster.Name}}. See "man pghad.yaml" or "pghad help config" for all keys.
# Use "pghad edit-config" for cluster-wide settings, such as PostgreSQL parameters.
cluster: {{q .Cluster.Name}}
node: {{q .Node.Name}}
{{- with index .Cluster.Zones .Node.Name}}
zone: {{q .}}
{{- end}}
{{- if .Witness}}

witness:
  enabled: true # this node stores only WAL and runs no PostgreSQL server
{{- end}}
{{- if .Bootstrap}}
bootstrap: true # this node creates the cluster{{if not (or .Existing.Listen (.Sets "bootstrap_from"))}} and the application database{{end}}, but only once
{{- if and .SingleNode (not .Existing.Listen)}}
single_node: true # the new cluster serves without a replica until one joins
{{- end}}
{{- end}}

dcs:
  type: {{q .StoreType}}
{{- with .Cluster.Store}}
{{- if .Endpoints}}
  endpoints: {{list .Endpoints}}
{{- end}}
{{- if .Chroot}}
  chroot: {{q .Chroot}}
{{- end}}
{{- if .Bucket}}
  bucket: {{q .Bucket}}
{{- end}}
{{- if .Table}}
  table: {{q .Table}}
{{- end}}
{{- if .Username}}
  username: {{q .Username}}
{{- end}}
{{- end}}
{{- if .Has "store-password"}}
  password_file: {{q (.File "store-password")}}
{{- end}}
{{- if .Listen}}
  embedded:
    listen: {{.Listen}}
    members:
{{- range .Members}}
      {{.Name}}: {{.Address}}
{{- end}}
{{- end}}
{{- with .StoreTLS}}
  tls:
{{- range .}}
    {{.Name}}: {{q .Address}}
{{- end}}
{{- end}}

postgres:
{{- if .Witness}}
  state_dir: {{q .StateDir}}
{{- else}}
  data_dir: {{q .DataDir}}
{{- if .BinDir}}
  bin_dir: {{q .BinDir}}
{{- end}}
{{- if .SocketDir}}
  socket_dir: {{q .SocketDir}}
{{- end}}
{{- end}}
  connect_address: {{q .Node.Address}}
{{- if .Existing.Listen}}
  listen: {{list .Existing.Listen}}
{{- else if .Cluster.Inherited.Wildcard}}
  listen: {{q .Cluster.Inherited.Wildcard}}
{{- else if or .ListenOnAll .Cluster.Inherited.ListenOnAll}}
  listen: '*'
{{- else if not (or .Loopback .Witness)}}
  listen: [{{q .Node.Address}}, 127.0.0.1] # pg_cron and other local clients connect to localhost
{{- end}}
  parameters:
    ssl: on
    ssl_cert_file: {{q (or .Existing.CertFile (.File "node.crt"))}}
    ssl_key_file: {{q (or .Existing.KeyFile (.File "node.key"))}}
{{- if or .Cluster.Inherited.SocketDir (.Has "server-ca.crt")}}
    ssl_ca_file: {{q (.File "ca.crt")}} # only the nodes' certificates can log in
{{- end}}
  replication:
{{- if .Has "replication-password"}}
    password_file: {{q (.File "replication-password")}}
{{- end}}
    sslmode: {{if .Cluster.Inherited.VerifyCA}}verify-ca{{else}}verify-full{{end}}
    sslrootcert: {{if .Has "server-ca.crt"}}{{q (.File "server-roots.crt")}}{{else}}{{q (.File "ca.crt")}}{{end}}
    sslcert: {{q (.File "node.crt")}}
    sslkey: {{q (.File "node.key")}}
{{- if not (or .Witness (.Sets "postgres.hba"))}}
  hba:
    - hostssl all postgres all cert # lets "pghad psql" on other nodes connect with the node certificate
{{- range .Cluster.Clients}}
    - hostssl all all {{.}} scram-sha-256
{{- end}}
{{- end}}

api:
{{- if .ListenOnAll}}
  listen: 0.0.0.0:8008
{{- end}}
{{- if not (.Sets "api.username")}}
  username: pghad
{{- end}}
  password_file: {{q (.File "api-password")}}
  tls:
    cert_file: {{q (.File "node.crt")}}
    key_file: {{q (.File "node.key")}}
    ca_file: {{q (.File "ca.crt")}}
`))

// templateData is the input of the configuration template.
type templateData struct {
	Cluster   *Cluster
	Node      Node
	Bootstrap bool
	Existing  Existing
	place     Place
	files     map[string]string
	settings  []config.Setting // added to the output of the template
}

// File returns the path of one of the node's files.
func (p templateData) File(name string) string { return p.place.path(name) }

// Has reports whether the node has the named file.
func (p templateData) Has(name string) bool { return p.files[name] != "" }

// DataDir returns PostgreSQL's data directory.
func (p templateData) DataDir() string { return p.place.dataDir(p.Cluster.Name) }

// Witness reports whether the node is a witness.
func (p templateData) Witness() bool { return p.Cluster.IsWitness(p.Node.Name) }

// SingleNode reports whether no other node runs PostgreSQL.
func (p templateData) SingleNode() bool {
	return !slices.ContainsFunc(p.Cluster.Nodes, func(n Node) bool { return n.Name != p.Node.Name && !p.Cluster.IsWitness(n.Name) })
}

// StateDir returns the state directory of a witness.
func (p templateData) StateDir() string { return p.place.witnessDir(p.Cluster.Name) }

// BinDir returns the directory of PostgreSQL's binaries, or an empty string to search for them.
func (p templateData) BinDir() string { return p.place.BinDir }

// Sets reports whether the bundle has a value for the key, which replaces the template's default.
func (p templateData) Sets(key string) bool { return hasSetting(p.settings, key) }

// Loopback reports whether the node has a loopback address. Such nodes share a host, so they cannot
// all listen on 127.0.0.1.
func (p templateData) Loopback() bool { return net.ParseIP(p.Node.Address).IsLoopback() }

// SocketDir returns psql's default socket directory, or an empty string to use pghad's own.
func (p templateData) SocketDir() string {
	return cmp.Or(p.Cluster.Inherited.SocketDir, p.place.socketDir())
}

// ListenOnAll reports whether the servers must listen on all addresses. That is the case if the
// node's address is a host name, which may resolve to a loopback address locally.
func (p templateData) ListenOnAll() bool { return net.ParseIP(p.Node.Address) == nil }

// StoreType returns the value of dcs.type. A node that runs no embedded etcd member connects to the
// embedded etcd as it would to an external etcd.
func (p templateData) StoreType() string {
	if p.Cluster.Store.Type == config.StoreEmbedded && p.Listen() == "" {
		return config.StoreEtcd
	}
	return p.Cluster.Store.Type
}

// Listen returns the client URL of this node's etcd member, or an empty string if it has none.
func (p templateData) Listen() string {
	if !slices.Contains(p.Cluster.Store.Members, p.Node.Name) {
		return ""
	}
	return serverURL(p.Node.Address, clientPort)
}

// Members returns the members of the embedded etcd with their peer URLs.
func (p templateData) Members() []Node {
	var members []Node
	for _, name := range p.Cluster.Store.Members {
		node, _ := p.Cluster.Find(name) // Every member is a node.
		members = append(members, Node{name, serverURL(node.Address, peerPort)})
	}
	return members
}

// StoreTLS returns the keys of the dcs.tls section with their file paths.
func (p templateData) StoreTLS() []Node {
	files := []Node{{"ca_file", "store-ca.crt"}, {"cert_file", "store.crt"}, {"key_file", "store.key"}}
	if p.Cluster.Store.Type == config.StoreEmbedded {
		files = []Node{{"ca_file", "ca.crt"}, {"cert_file", "node.crt"}, {"key_file", "node.key"}}
	}
	var keys []Node
	for _, file := range files {
		if p.Has(file.Address) {
			keys = append(keys, Node{file.Name, p.File(file.Address)})
		}
	}
	return keys
}

func (p templateData) write() (string, error) {
	var out bytes.Buffer
	if err := configuration.Execute(&out, p); err != nil {
		return "", fmt.Errorf("could not generate the configuration: %w", err)
	}
	return config.AddSettings(out.String(), p.settings), nil
}

// plain matches strings that need no quotes in YAML, even inside a list.
var plain = regexp.MustCompile(`^[A-Za-z/](:*[A-Za-z0-9/._-])*$|^[0-9.]+\.[0-9.]+\.[0-9]+$`)

// quote formats text as a YAML string.
func quote(text string) string {
	if plain.MatchString(text) && !slices.Contains([]string{"on", "off", "yes", "no", "true", "false", "null"}, strings.ToLower(text)) {
		return text
	}
	if strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) { // YAML would fold a line break
		return strconv.Quote(text)
	}
	return "'" + strings.ReplaceAll(text, "'", "''") + "'"
}

func quoteList(texts []string) string {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = quote(text)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

package config

import (
	"cmp"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
)

// Config is a validated configuration. [Keys] describes the meaning of each field.
type Config struct {
	Namespace               string
	Cluster                 string
	Node                    string
	Zone                    string
	Witness                 Witness
	Bootstrap               bool
	SingleNode              bool
	TrustedNetwork          bool
	BootstrapFrom           string
	Initdb                  Initdb
	Backup                  Backup
	Existing                Existing
	StandbyCluster          StandbyCluster
	DCS                     DCS
	Postgres                Postgres
	Guard                   Guard
	API                     API
	Timing                  Timing
	Mode                    string
	Failover                string
	Strict                  bool
	MaximumLagOnFailover    Size
	MinimumFailoverInterval time.Duration
	DrainTimeout            time.Duration
	OnExit                  string
	Tags                    Tags
	Callbacks               Callbacks
	Pooler                  Pooler
	Log                     Log

	file    string            // empty if there is no file
	env     func() []string   // "NAME=value" entries; a function, so that formatting a Config cannot reveal secrets
	origins map[string]origin // origin of each key that is set explicitly; see also noteEntries
	record  *Record
	base    *base
}

// These constants are the values of bootstrap_from.
const (
	FromInitdb   = "initdb"
	FromBackup   = "backup"
	FromExisting = "existing"
	FromStandby  = "standby"
)

// Initdb holds the settings for initializing a new cluster. They have no effect on an existing one.
type Initdb struct {
	Locale        string
	Encoding      string
	DataChecksums bool
	Arguments     []string
	Database      string // optional application database
	Owner         string // owner of Database; defaults to a role with the same name
	PasswordFile  string // contains the password of Owner
}

// Role returns the role that owns Database, or "" if no database is configured.
func (i Initdb) Role() string { return cmp.Or(i.Owner, i.Database) }

// Backup holds the settings for restoring a backup, either to bootstrap a cluster or for pghad
// restore.
type Backup struct {
	Command        []string
	RestoreCommand string
	Target         string // time, lsn, name, xid or immediate; empty for the end of the WAL
	Value          string // value of the recovery target
	Exclusive      bool
	Timeline       string // empty for the latest timeline
}

// Existing identifies a server that pghad takes over.
type Existing struct {
	ConfigFile string // defaults to postgresql.conf in the data directory
	Patroni    string // Patroni's configuration file, if Patroni manages the server
}

// Postgres holds the settings of the local PostgreSQL server.
type Postgres struct {
	BinDir         string
	DataDir        string
	StateDir       string
	SocketDir      string
	Listen         []string // may be empty; see Reached
	ConnectAddress string   // optional host or host:port
	Port           int
	OSUser         string
	Superuser      string
	Database       string
	Replication    Replication
	Parameters     map[string]string
	HBA            []string
	Ident          []string
	Log            string // empty for the default log file
	Commands       Commands

	Defaults        map[string]string // see FittedDefaults
	ExtraSocketDirs []string

	MonitorUser      string // optional
	SelfCheckTimeout time.Duration
	ProtectCommits   bool
	WarmReplicas     bool
	MemberSlotsTTL   time.Duration // 0 keeps the slots indefinitely
	Slots            map[string]string
	Archive          Archive
	CloneCommand     []string // empty to use pg_basebackup
	Rejoin           Rejoin

	AnalyzeAfterPromotion bool
	RestartAfterUpdate    bool
}

// Commands holds the commands that control PostgreSQL as a system service. With the zero value,
// pghad runs PostgreSQL as a child process.
type Commands struct {
	Start   []string
	Stop    []string
	Status  []string
	Timeout time.Duration
}

// Used reports whether PostgreSQL runs as a system service.
func (c Commands) Used() bool { return len(c.Start) > 0 }

// Archive holds the WAL archiving settings.
type Archive struct {
	Command string // empty to disable archiving
	Resend  Size
}

// Rejoin limits the number of failed rewinds and clones.
type Rejoin struct {
	Attempts int
	Within   time.Duration
	Then     string
}

// Replication holds the role and TLS settings for connections between nodes.
type Replication struct {
	User         string
	Password     Secret
	PasswordFile string
	ManageRole   bool
	LimitByHBA   bool

	SSLMode     string // the SSL fields have the same meaning as in libpq
	SSLRootCert string
	SSLCert     string
	SSLKey      string
}

// Encrypted reports whether connections between nodes require TLS.
func (r Replication) Encrypted() bool {
	return slices.Contains([]string{"require", sslVerifyCA, sslVerifyFull}, r.SSLMode)
}

// These are the values of postgres.replication.sslmode that verify the server certificate.
const (
	sslVerifyCA   = "verify-ca"
	sslVerifyFull = "verify-full"
)

// API holds the settings of the REST API. The zero value means that the user has not configured the
// API.
type API struct {
	Listen       string // host:port
	Advertise    string // host:port
	TLS          APITLS
	Username     string
	Password     Secret
	PasswordFile string
	Allow        []string // addresses and networks; see Allowed
	AllowChanges []string // see AllowedChanges
	ProtectState bool     // require the password for GET /cluster and similar endpoints
}

// APITLS holds the TLS settings for both incoming and outgoing API connections.
type APITLS struct {
	CertFile           string
	KeyFile            string
	CAFile             string
	ClientCertificates bool
}

// IsZero reports whether no API setting is present.
func (a API) IsZero() bool { return reflect.ValueOf(a).IsZero() }

// Protected reports whether the API requires authentication.
func (a API) Protected() bool { return a.Username != "" || a.TLS.ClientCertificates }

// Guard holds the settings of pghad-guard, the parent process of the local server.
type Guard struct {
	Use             string // auto, always or never
	Program         string // empty to search for the binary
	Watchdog        string // optional watchdog device
	WatchdogTimeout time.Duration
}

// These constants are the values of guard.use.
const (
	GuardAuto   = "auto"
	GuardAlways = "always"
	GuardNever  = "never"
)

// Tags control which roles this node can take.
type Tags struct {
	NoFailover       bool
	NoSync           bool
	FailoverPriority int
	NoLoadBalance    bool
	CloneFrom        bool
	NoWarm           bool
	ReplicateFrom    string // empty to stream from the primary
	Free             map[string]string
}

// Published returns the tags that the node publishes for other nodes and clients.
func (t Tags) Published() record.Tags {
	return record.Tags{NoLoadBalance: t.NoLoadBalance, CloneFrom: t.CloneFrom, ReplicateFrom: t.ReplicateFrom, Free: t.Free}
}

// MayWin reports whether this node is eligible for promotion.
func (t Tags) MayWin() bool { return !t.NoFailover && t.FailoverPriority > 0 }

// Callbacks holds the user's commands, with their arguments, that run when the state of the server
// changes.
type Callbacks struct {
	OnStart      []string
	OnStop       []string
	OnRestart    []string
	OnReload     []string
	OnRoleChange []string
	Timeout      time.Duration // also applies to the pooler commands
}

// Pooler holds the commands that open and close a connection pooler when the node's role changes.
type Pooler struct {
	Open  []string
	Close []string
}

// Log holds the logging settings.
type Log struct {
	Level  string
	Format string
}

// File returns the path of the configuration file, or "" if there is none.
func (c *Config) File() string { return c.file }

// Where describes the source of a key's value, as "FILE:LINE:COLUMN: KEY" or "VARIABLE: KEY". For a
// default value it returns only the key.
func (c *Config) Where(key string) string {
	from, ok := c.origins[key]
	if !ok {
		return key
	}
	return from.String() + ": " + key
}

// Problem returns an error for a value that turned out to be invalid when it was used, such as a
// port that is in use or a directory that is not writable.
func (c *Config) Problem(key, sentence string) error {
	return &Error{Problems: []Problem{c.Remark(key, sentence)}}
}

// noteEntries records the origin of each entry of a map, as KEY.NAME in lowercase.
func (c *Config) noteEntries(key string, v value) {
	for _, entry := range v.fields {
		at := entry.at
		if v.at.line == 0 { // The map is not from a file.
			at = v.at
		}
		c.origins[key+"."+strings.ToLower(entry.name)] = at
	}
}

// ParameterProblem is like [Config.Problem] for a message in which PostgreSQL rejects parameters. It
// locates the first configured parameter that the message quotes, or the given key if there is none.
func (c *Config) ParameterProblem(key, sentence string) error {
	for _, quoted := range quotedName.FindAllStringSubmatch(sentence, -1) {
		for _, section := range []string{"postgres.parameters.", "postgres.defaults."} { // in order of precedence
			entry := section + strings.ToLower(quoted[1])
			if _, isSet := c.origins[entry]; isSet {
				return c.Problem(entry, sentence)
			}
		}
	}
	return c.Problem(key, sentence)
}

var quotedName = regexp.MustCompile(`"([\w.]+)"`)

// Remark returns a warning about the value of a key.
func (c *Config) Remark(key, sentence string) Problem {
	return Problem{Where: c.origins[key].String(), Key: key, Sentence: sentence}
}

// FixedBinDir reports whether postgres.bin_dir ties the node to one major version.
func (p Postgres) FixedBinDir() bool { return p.BinDir != "" && !strings.Contains(p.BinDir, "{major}") }

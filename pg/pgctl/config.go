package pgctl

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
	"github.com/pghad/pghad/pg/pgctl/internal/restore"
)

// Config specifies where the server's files are and how the server is run. A field with the zero
// value uses the documented default.
type Config struct {
	// BinDir is the directory of the PostgreSQL binaries. Default: the installation that matches
	// the data's version, or else the result of FindBinDir. The text {major} is replaced by the
	// data's major version, or else by the newest one for which the directory exists.
	BinDir string
	// DataDir is the absolute path of the data directory. A clone is created in DataDir.new and
	// swapped in by renaming. If DataDir is a mount point or its parent is not writable, the clone
	// is created inside DataDir and moved entry by entry.
	DataDir string
	// StateDir holds state that must survive a crash of the controller and must not be copied with
	// the data. It must be an absolute path outside DataDir, on persistent storage. Two controllers
	// must not share it.
	StateDir string
	// SocketDir is the directory of the server's Unix socket. The full socket path is limited to
	// 107 bytes. Default: StateDir.
	SocketDir string
	// ExtraSocketDirs lists existing directories in which the server creates further sockets for clients.
	ExtraSocketDirs []string
	// ListenHost is listen_addresses: one host or a comma-separated list. Default: localhost.
	ListenHost string
	// Port is the server's TCP port, which is also part of the socket name. Default: 5432.
	Port int
	// Name is cluster_name, which appears in process titles. Default: none.
	Name string

	// User is the operating system user that the server runs as. Default: this process's user, or
	// postgres if that is root.
	User string
	// Superuser is the database role that the controller uses. Default: postgres.
	Superuser string
	// Database is the database that the controller connects to. Default: postgres.
	Database string
	// ReplicationUser and ReplicationPassword are the credentials that the servers of the cluster
	// use for streaming, rewinds and clones. Init creates the role, and KeepAccess keeps it usable.
	// The default user is replicator. The password is required.
	ReplicationUser     string
	ReplicationPassword string
	// WitnessUser is a role that may only use physical replication. It has no password, and logs in
	// with a certificate that has the role's name as its common name. Init and KeepAccess create it.
	// It requires RequireSSL and SSLCert. Default: witnesses use ReplicationUser.
	WitnessUser string
	// UnmanagedRole indicates that the replication role is managed externally. KeepAccess then
	// reports problems with the role but does not repair them.
	UnmanagedRole bool
	// MonitorUser is an unprivileged database role that Status uses; see MonitoringRole. Init
	// creates it. This process's user and the server's operating system user may connect to it
	// locally, even while client access is closed. Default: Status uses the superuser.
	MonitorUser string
	// SSLMode is libpq's sslmode for connections to other servers. Default: prefer.
	SSLMode string
	// SSLRootCert, SSLCert and SSLKey are libpq's sslrootcert, sslcert and sslkey for connections
	// to other servers. Default: libpq's defaults.
	SSLRootCert, SSLCert, SSLKey string
	// RequireSSL requires TLS for connections from the other servers in the cluster. If SSLCert is
	// set, they must also present a certificate signed by SSLRootCert. Parameters must enable ssl.
	// A rule in HBA then applies to ReplicationUser only if it names that role and precedes all rules
	// for groups of users.
	RequireSSL bool
	// LimitReplication admits the other servers only from this host, and as the rules for replication in
	// HBA admit ReplicationUser, up to the first rule for a group or a regular expression. No other rule
	// then admits that role to Database over TCP. Default: the other servers can connect from any address.
	LimitReplication bool

	// Parameters holds postgresql.conf settings by name. Managed parameters are rejected; see
	// Managed.
	Parameters map[string]string
	// Defaults holds parameters, by their lowercase names, that apply unless Parameters, postgresql.conf
	// or ALTER SYSTEM sets them.
	Defaults map[string]string
	// HBA holds the pg_hba.conf lines for clients, which apply while client access is open. If it
	// is empty, no client can connect.
	HBA []string
	// Ident holds additional pg_ident.conf lines.
	Ident []string
	// InitArgs holds additional initdb arguments. --no-data-checksums is accepted with every
	// PostgreSQL version. Unless the arguments choose otherwise, a new cluster has data checksums, the
	// encoding UTF8 and locale C.UTF-8. A locale such as de_DE.ISO-8859-1 also chooses its encoding. The
	// default locale is C with another encoding, and on a host that lacks C.UTF-8.
	InitArgs []string
	// InitSQL returns statements that Init runs as the superuser in the new cluster, in order and
	// each in its own transaction. Default: none.
	InitSQL func() ([]string, error) `json:"-"`

	// CommitModule lists the possible paths of pghad_hold.so, which keeps a canceled commit waiting until
	// it is replicated. {major} is replaced with the major version, and $libdir works as in PostgreSQL.
	// The server preloads the first one that it can load. If there is none, no cluster can be created,
	// and an existing server starts without the module, which pg.Status.Pending then lists.
	// Default: where pg/module/install, make build and the packages install it.
	CommitModule []string
	// NoCommitModule runs the server without the module. A failover can then lose a commit that the
	// client has canceled, for example on a timeout, although the client's driver reported success.
	NoCommitModule bool

	// Archive configures WAL archiving. Default: disabled.
	Archive Archive
	// UnusedTimeline reports whether a timeline ID was reserved for a promotion that is known not to have
	// finished, so that the archive cannot have its history. Without Archive.RestoreCommand, only such IDs
	// get a placeholder in the archive. Default: no ID is known to be unused.
	UnusedTimeline func(pg.Timeline) bool `json:"-"`
	// CloneCommand, if set, replaces pg_basebackup for clones. It is a program and its arguments,
	// such as pgbackrest, barman or wal-g, and runs as User.
	//
	// In each argument, {dir} is replaced with the target directory, which exists and is empty.
	// {host}, {port}, {user}, {passfile} and {conninfo} describe the source server. The command
	// must produce a base backup that can start as a standby of that server. WAL that the server has
	// removed since the backup is fetched with Archive.RestoreCommand. If that is not possible, the
	// clone fails and the old data stays in place.
	CloneCommand []string
	// ReuseCommand, if set, builds the first clone from local files, as after a major upgrade. If it
	// fails, the clone proceeds as usual. It has the placeholders of CloneCommand, but {dir} already
	// contains the links to empty directories for the tablespaces and for a separate WAL volume.
	ReuseCommand []string
	// Rejoin limits failed rewinds and clones.
	Rejoin RejoinPolicy

	// SyncSlots makes a standby synchronize its primary's logical replication slots, so that their
	// consumers miss no changes after a failover or switchover. It enables sync_replication_slots
	// and hot_standby_feedback unless the user has set them. It has no effect before PostgreSQL 17.
	// A program that uses ha.Node or calls KeepConsumers does not need it.
	SyncSlots bool

	// MemberSlotsTTL is how long EnsureSlots keeps a node's slot after it is no longer requested.
	// Default: forever.
	MemberSlotsTTL time.Duration

	// StreamTimeout is the upper limit for wal_sender_timeout and wal_receiver_timeout. It bounds
	// how long a silently dropped connection can prevent a standby from streaming again, and should
	// be shorter than the time that other nodes wait for the standby. Default: 8 s.
	StreamTimeout time.Duration
	// SelfCheckTimeout is the timeout for SelfCheck. Default: 2 s.
	SelfCheckTimeout time.Duration
	// FencePatience is how long Fence waits for the walreceiver to exit before terminating it.
	// Fence restarts the server after ten times this duration without progress. Default: 200 ms.
	FencePatience time.Duration

	// Commands, if set, start and stop the server instead of this process, for example through a
	// systemd unit.
	Commands *Commands
	// Guard configures pghad-guard, which stops a writable server when the deadline from SetDeadline
	// passes. Default: the zero Guard.
	Guard *Guard
	// NoGuard runs the server without a guard, so StartPrimary and Promote need no deadline. If this
	// process dies or hangs, the primary then keeps running after a failover.
	NoGuard bool

	// Clock is used for all timers and timeouts. Default: the real clock.
	Clock clock.Clock
	// Logger receives the controller's log messages. Default: messages are discarded.
	Logger *slog.Logger

	account   host.User    // resolved User
	effects   host.Effects // hooks around each side effect, for tests
	unguarded error        // why the default guard cannot work, or nil
	version   int          // version of BinDir, as server_version_num

	timeouts      timeouts
	restoreLimits restore.Limits
}

// timeouts suit all servers, so only tests change them.
type timeouts struct {
	// Connect is the timeout for one connection attempt. Default: 2 s.
	Connect time.Duration
	// Statement is the timeout for short controller queries. The session is closed when it
	// expires. Default: 2 s.
	Statement time.Duration
	// Reload is how long to wait for a reloaded setting to take effect. Default: 10 s.
	Reload time.Duration
	// KillAfter is how long an immediate shutdown waits before it sends SIGKILL. Default: 500 ms.
	KillAfter time.Duration
	// Yield is how long Yield waits for standbys other than the switchover target. Yield
	// waits once before the shutdown, to find out which standbys are keeping up, and once more when
	// the shutdown depends on their walsenders, before it terminates them. The target has five times
	// as long to catch up, and ten times as long during the shutdown. Default: 300 ms.
	Yield time.Duration
	// Promote is how long a promotion may make no progress once it has begun. It also limits
	// the wait for client sessions to exit before a promotion. Default: 1 min.
	Promote time.Duration
	// Source is how long a rewind, clone or CatchUp waits for a response or for more data from
	// its source, and how long Rewind waits for the source's first checkpoint on its current timeline.
	// A copy may wait 30 times as long for work that it cannot observe. Default: 1 min.
	Source time.Duration
	// Poll is the polling interval for conditions that provide no notification. Default: 5 ms.
	Poll time.Duration
}

// maxSocketPath is the maximum length of a Unix socket path in struct sockaddr_un, excluding the
// terminating zero byte.
const maxSocketPath = 107

var hostName = regexp.MustCompile(`^[^\x00-\x1f']+$`)

// complete applies the defaults and validates everything that does not depend on the data
// directory.
func (cfg Config) complete() (Config, error) {
	cfg.defaults()
	if cfg.BinDir == "" || strings.Contains(cfg.BinDir, bindir.Placeholder) {
		dir, err := cfg.findBinaries()
		if err != nil {
			return cfg, err
		}
		cfg.BinDir = dir
	}
	if err := bindir.Check(cfg.BinDir); err != nil {
		return cfg, err
	}
	var err error
	if cfg.version, err = bindir.Version(cfg.BinDir); err != nil {
		return cfg, err
	}
	if cfg.version/10000 < bindir.MinMajor {
		return cfg, &pg.FaultError{
			Kind: pg.ErrUnsupported, Path: cfg.BinDir, Err: fmt.Errorf("the binaries are PostgreSQL %d", cfg.version/10000),
			Remedy: fmt.Sprintf("version %d or later is required; set Config.BinDir to its binaries", bindir.MinMajor),
		}
	}
	if cfg.version/10000 > bindir.MaxMajor {
		return cfg, &pg.FaultError{
			Kind: pg.ErrUnsupported, Path: cfg.BinDir, Err: fmt.Errorf("the binaries are PostgreSQL %d, which this version of pghad does not support", cfg.version/10000),
			Remedy: fmt.Sprintf("install PostgreSQL %d to %d and set Config.BinDir to its binaries, or upgrade pghad", bindir.MinMajor, bindir.MaxMajor),
		}
	}
	if cfg.account, err = host.LookupUser(cfg.User); err != nil {
		return cfg, err
	}
	cfg.account.Effects = cfg.effects
	if err := cfg.checkPaths(); err != nil {
		return cfg, err
	}
	if err := cfg.checkCommands(); err != nil {
		return cfg, err
	}
	if err := cfg.completeGuard(); err != nil {
		return cfg, err
	}
	if err := cfg.checkNames(); err != nil {
		return cfg, err
	}
	if err := cfg.Rejoin.complete(); err != nil {
		return cfg, err
	}
	if err := errors.Join(conf.CheckParameters(cfg.Parameters), conf.CheckParameters(cfg.Defaults)); err != nil {
		return cfg, err
	}
	return cfg, process.CheckVisibility(cfg.account)
}

func (cfg *Config) defaults() {
	for field, value := range map[*string]string{
		&cfg.SocketDir:       cfg.StateDir,
		&cfg.ListenHost:      "localhost",
		&cfg.Superuser:       "postgres",
		&cfg.Database:        "postgres",
		&cfg.ReplicationUser: "replicator",
		&cfg.SSLMode:         "prefer",
	} {
		if *field == "" {
			*field = value
		}
	}
	for field, value := range map[*time.Duration]time.Duration{
		&cfg.StreamTimeout:      8 * time.Second,
		&cfg.timeouts.Connect:   2 * time.Second,
		&cfg.timeouts.Statement: 2 * time.Second,
		&cfg.SelfCheckTimeout:   2 * time.Second,
		&cfg.timeouts.Reload:    10 * time.Second,
		&cfg.timeouts.KillAfter: 500 * time.Millisecond,
		&cfg.FencePatience:      200 * time.Millisecond,
		&cfg.timeouts.Yield:     300 * time.Millisecond,
		&cfg.timeouts.Promote:   time.Minute,
		&cfg.timeouts.Source:    time.Minute,
		&cfg.timeouts.Poll:      5 * time.Millisecond,
	} {
		if *field <= 0 {
			*field = value
		}
	}
	if cfg.Port == 0 {
		cfg.Port = 5432
	}
	if cfg.Archive.Resend == 0 {
		cfg.Archive.Resend = defaultResend
	}
	if len(cfg.CommitModule) == 0 {
		cfg.CommitModule = standardModules()
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
}

func (cfg *Config) checkPaths() error {
	for name, dir := range map[string]*string{"Config.DataDir": &cfg.DataDir, "Config.StateDir": &cfg.StateDir, "Config.SocketDir": &cfg.SocketDir} {
		if !filepath.IsAbs(*dir) || strings.ContainsAny(*dir, "\n\r\x00'") {
			return fmt.Errorf("invalid %s %q: must be an absolute path without quotes or line breaks", name, *dir)
		}
		*dir = filepath.Clean(*dir)
	}
	if host.Within(cfg.StateDir, cfg.DataDir) || host.Within(cfg.DataDir, cfg.StateDir) {
		return fmt.Errorf("Config.StateDir %s and Config.DataDir %s must not be nested, because a clone replaces all of Config.DataDir", cfg.StateDir, cfg.DataDir)
	}
	if host.Within(cfg.SocketDir, cfg.DataDir) {
		return fmt.Errorf("Config.SocketDir %s must be outside Config.DataDir %s", cfg.SocketDir, cfg.DataDir)
	}
	if strings.Contains(cfg.SocketDir, ",") {
		return fmt.Errorf("invalid Config.SocketDir %q: PostgreSQL reads a comma as a separator; set Config.SocketDir to a path without one", cfg.SocketDir)
	}
	if cfg.Port < 1 || cfg.Port > 65535 {
		return fmt.Errorf("invalid TCP port %d: must be between 1 and 65535", cfg.Port)
	}
	if path := cfg.socketPath(); len(path) > maxSocketPath {
		return fmt.Errorf("server socket path %s is too long (%d bytes, maximum %d); set Config.SocketDir to a shorter path", path, len(path), maxSocketPath)
	}
	return nil
}

func (cfg *Config) checkNames() error {
	for name, value := range map[string]string{
		"Config.Superuser":       cfg.Superuser,
		"Config.Database":        cfg.Database,
		"Config.ReplicationUser": cfg.ReplicationUser,
		"Config.MonitorUser":     cfg.MonitorUser,
		"WitnessUser":            cfg.WitnessUser,
	} {
		if len(value) > 63 || strings.ContainsAny(value, "\n\r\x00\"") {
			return fmt.Errorf("invalid %s %q: must be at most 63 bytes, without quotes or line breaks", name, value)
		}
	}
	if strings.ContainsFunc(cfg.Name, func(r rune) bool { return r < ' ' || r > '~' }) || len(cfg.Name) > 63 {
		return fmt.Errorf("invalid cluster_name %q: Name must be at most 63 printable ASCII characters", cfg.Name)
	}
	if !hostName.MatchString(cfg.ListenHost) {
		return fmt.Errorf("invalid Config.ListenHost %q: must be a comma-separated list of host names or addresses", cfg.ListenHost)
	}
	if cfg.ReplicationUser == cfg.Superuser {
		return fmt.Errorf("Config.ReplicationUser %q is the superuser; replication requires a separate role", cfg.ReplicationUser)
	}
	isSeparateRole := cfg.WitnessUser != cfg.ReplicationUser && cfg.WitnessUser != cfg.Superuser
	usesCertificates := cfg.RequireSSL && cfg.SSLCert != ""
	if cfg.WitnessUser != "" && (!isSeparateRole || !usesCertificates) {
		return fmt.Errorf("invalid WitnessUser %q: it must be a separate role, and requires Config.RequireSSL and Config.SSLCert", cfg.WitnessUser)
	}
	if err := cfg.checkReplicationPassword(cfg.ReplicationPassword); err != nil {
		return err
	}
	if cfg.Database == "template0" || cfg.Database == "template1" {
		return fmt.Errorf("cannot use database %q, because the controller's sessions would block CREATE DATABASE; choose another database", cfg.Database)
	}
	switch cfg.SSLMode {
	case "disable", "allow", "prefer", "require", "verify-ca", "verify-full":
	default:
		return fmt.Errorf("invalid Config.SSLMode %q: must be disable, allow, prefer, require, verify-ca or verify-full", cfg.SSLMode)
	}
	if (cfg.SSLCert == "") != (cfg.SSLKey == "") || cfg.SSLCert != "" && cfg.SSLRootCert == "" {
		return errors.New("incomplete TLS settings: set all of Config.SSLCert, Config.SSLKey and Config.SSLRootCert, or only Config.SSLRootCert")
	}
	return cfg.checkLines()
}

func (cfg *Config) checkLines() error {
	if strings.ContainsAny(cfg.Archive.Command, "\r\x00") {
		return errors.New("invalid Config.Archive.Command: must not contain carriage returns or zero bytes")
	}
	for name, lines := range map[string][]string{"Config.HBA": cfg.HBA, "Config.Ident": cfg.Ident} {
		for _, line := range lines {
			if strings.ContainsAny(line, "\n\r\x00") {
				return fmt.Errorf("invalid %s entry %q: must be a single line", name, line)
			}
		}
	}
	return nil
}

// lockState prevents other controllers from using the state directory.
func (cfg *Config) lockState() (*os.File, error) {
	return process.Lock(filepath.Join(cfg.StateDir, "lock"), cfg.runner())
}

// runner returns the configuration of the process runner.
func (cfg *Config) runner() process.Config {
	return process.Config{
		DataDir:   cfg.DataDir,
		StateDir:  cfg.StateDir,
		User:      cfg.account,
		Commands:  (*process.Commands)(cfg.Commands),
		Guard:     (*process.Guard)(cfg.Guard),
		Verify:    conf.CheckArguments,
		Poll:      cfg.timeouts.Poll,
		KillAfter: cfg.timeouts.KillAfter,
		Effects:   cfg.effects,
		Clock:     cfg.Clock,
		Logger:    cfg.Logger,
	}
}

// files returns the settings from which the server's configuration files are generated.
func (cfg *Config) files(archiveCommand string) conf.Config {
	return conf.Config{
		DataDir:          cfg.DataDir,
		StateDir:         cfg.StateDir,
		SocketDir:        cfg.SocketDir,
		ListenHost:       cfg.ListenHost,
		Port:             cfg.Port,
		Name:             cfg.Name,
		Version:          cfg.version,
		User:             cfg.account,
		Superuser:        cfg.Superuser,
		MonitorUser:      cfg.MonitorUser,
		ReplicationUser:  cfg.ReplicationUser,
		WitnessUser:      cfg.WitnessUser,
		Database:         cfg.Database,
		Passfile:         cfg.passfile(),
		TLS:              cfg.tls(),
		RequireTLS:       cfg.RequireSSL,
		LimitReplication: cfg.LimitReplication,
		Ident:            cfg.Ident,
		ArchiveCommand:   archiveCommand,
		ArchiveTimeout:   cfg.Archive.Timeout,
		Service:          cfg.Commands != nil,
		ConnectTimeout:   cfg.timeouts.Connect,
		StreamTimeout:    cfg.StreamTimeout,
		Logger:           cfg.Logger,
		ExtraSocketDirs:  cfg.ExtraSocketDirs,
		Defaults:         cfg.Defaults,
	}
}

// archive returns the configuration of the archiver.
func (cfg *Config) archive() archive.Config {
	return archive.Config{
		DataDir:        cfg.DataDir,
		StateDir:       cfg.StateDir,
		User:           cfg.account,
		UnusedTimeline: cfg.UnusedTimeline,
		Clock:          cfg.Clock,
		Logger:         cfg.Logger,
	}
}

// peers returns the configuration of the connections to other servers.
func (cfg *Config) peers() peer.Config {
	return peer.Config{
		User:             cfg.ReplicationUser,
		Database:         cfg.Database,
		TLS:              cfg.tls(),
		Passfile:         cfg.passfile(),
		WALDir:           filepath.Join(cfg.DataDir, "pg_wal"),
		Owner:            cfg.account,
		BinDir:           cfg.BinDir,
		Version:          cfg.version,
		ConnectTimeout:   cfg.timeouts.Connect,
		StatementTimeout: cfg.timeouts.Statement,
		SourceTimeout:    cfg.timeouts.Source,
		Poll:             cfg.timeouts.Poll,
		Clock:            cfg.Clock,
		Logger:           cfg.Logger,
	}
}

// tls returns the TLS options for connections to other servers.
func (cfg *Config) tls() client.TLS {
	return client.TLS{Mode: cfg.SSLMode, RootCert: cfg.SSLRootCert, Cert: cfg.SSLCert, Key: cfg.SSLKey}
}

// signalFile returns the path of standby.signal.
func (cfg *Config) signalFile() string { return filepath.Join(cfg.DataDir, datadir.SignalFile) }

// socketPath returns the path of the server's Unix socket.
func (cfg *Config) socketPath() string {
	return filepath.Join(cfg.SocketDir, ".s.PGSQL."+strconv.Itoa(cfg.Port))
}

// checkData returns an error if the data directory has the wrong owner, mode or version. A missing
// or empty directory is accepted, because Init or Clone will fill it.
func (cfg *Config) checkData() error {
	empty, err := host.IsEmptyDir(cfg.DataDir)
	if err != nil {
		return fmt.Errorf("data directory %s: %w", cfg.DataDir, host.FileFault(cfg.DataDir, err))
	}
	if empty {
		return nil
	}
	info, err := os.Stat(cfg.DataDir)
	if err != nil {
		return fmt.Errorf("data directory %s: %w", cfg.DataDir, host.FileFault(cfg.DataDir, err))
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Uid != cfg.account.UID {
		remedy := fmt.Sprintf("chown -R %s: %s", cfg.account.Name, cfg.DataDir)
		if stat.Uid != 0 { // PostgreSQL cannot run as root
			remedy += ", or set Config.User to its owner"
		}
		return &pg.FaultError{
			Kind: pg.ErrPermission, Path: cfg.DataDir,
			Err:    fmt.Errorf("directory is owned by user %d, but the server runs as %s (%d)", stat.Uid, cfg.account.Name, cfg.account.UID),
			Remedy: remedy,
		}
	}
	if info.Mode().Perm()&0o027 != 0 {
		return &pg.FaultError{
			Kind: pg.ErrPermission, Path: cfg.DataDir, Err: fmt.Errorf("directory has mode %04o", info.Mode().Perm()),
			Remedy: "change the mode to 0700 or 0750, as PostgreSQL requires",
		}
	}
	err = datadir.CheckVersion(cfg.DataDir, cfg.BinDir, cfg.version)
	if errors.Is(err, pg.ErrNoData) || errors.Is(err, pg.ErrNotData) {
		// The directory holds unrelated files or the remains of an interrupted initdb or copy. The
		// error is reported later, by the first operation that needs the data.
		return nil
	}
	return err
}

// passfile returns the path of the file that holds the replication password. Using a file keeps the
// password out of command lines and out of primary_conninfo, which every member of
// pg_read_all_settings can read. libpq rereads the file for each connection.
func (cfg *Config) passfile() string { return filepath.Join(cfg.StateDir, "passfile") }

var errPassword = errors.New("invalid Config.ReplicationPassword: must be a single nonempty line, and the same on all nodes")

func checkPassword(password string) error {
	if strings.ContainsAny(password, "\n\r\x00") {
		return errPassword
	}
	return nil
}

// checkReplicationPassword is like checkPassword, but accepts "" only if the node logs in as WitnessUser.
func (cfg *Config) checkReplicationPassword(password string) error {
	if password == "" && !peer.HasCertificateOf(cfg.tls(), cfg.WitnessUser) {
		return errPassword
	}
	return checkPassword(password)
}

package convert

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg/pgctl"
)

// Request holds the arguments of a conversion.
type Request struct {
	Cluster            setup.Cluster
	Self               setup.Node
	ServerCA           string // in PEM format; optional
	ReplaceCertificate bool
}

// Plan describes the conversion of a running server.
type Plan struct {
	Request
	Existing       setup.Existing
	Changes, Notes []string // sentences for the operator

	server
	needs      setup.Needs
	parameters map[string]string // postgres.parameters
	problems   []error
}

// Digest returns a hash of values that contain no pointers. It is too short to confirm a guessed secret.
func Digest(values ...any) string {
	return fmt.Sprintf("%.3x", sha256.Sum256(fmt.Append(nil, values...)))
}

func (p *Plan) changef(format string, args ...any) {
	p.Changes = append(p.Changes, fmt.Sprintf(format, args...))
}

func (p *Plan) notef(format string, args ...any) {
	p.Notes = append(p.Notes, fmt.Sprintf(format, args...))
}

func (p *Plan) refusef(format string, args ...any) {
	p.problems = append(p.problems, fmt.Errorf(format, args...))
}

func (p *Plan) set(key, value string) {
	if value != "" {
		p.Existing.Settings = append(p.Existing.Settings, config.Setting{Key: key, Value: value})
	}
}

func (p *Plan) setList(key string, list []string) {
	if len(list) > 0 {
		p.Existing.Settings = append(p.Existing.Settings, config.Setting{Key: key, List: list})
	}
}

func (p *Plan) number(name string) int {
	value, _ := strconv.Atoi(p.Settings[name]) // The server has formatted the value.
	return value
}

func (p *Plan) major() int { return p.number("server_version_num") / 10000 }

// splitList splits the value of a parameter such as listen_addresses.
func splitList(text string) (items []string) {
	for item := range strings.SplitSeq(text, ",") {
		item = strings.Trim(item, ` "`)
		if item != "" {
			items = append(items, item)
		}
	}
	return items
}

// Inspect plans the conversion of the running server, and completes the journal without saving it. It
// changes nothing, and returns all obstacles at once.
func (j *Journal) Inspect(ctx context.Context, request Request) (_ *Plan, err error) {
	p := &Plan{Request: request, parameters: map[string]string{}}
	if j.DataDir, err = findServer(cmp.Or(j.place.DataDir, j.DataDir)); err != nil {
		return nil, err
	}
	if err := query(ctx, j.DataDir, superuser, serverQuery, &p.server); err != nil {
		return nil, err
	}
	if j.Service, err = findService(ctx, j.place, p.Cluster.Name, p.server); err != nil {
		return nil, err
	}
	if p.Standby {
		return nil, errors.New("this server is a standby; run the command on its primary")
	}
	var nodes []string
	for _, node := range p.Cluster.Nodes {
		nodes = append(nodes, node.Name)
	}
	j.StateDir = j.DataDir + ".pghad"
	j.Slots = slotsOf(nodes)
	// Once the nodes' files name a role, a repeated command must use the same one.
	if j.Role == "" || j.Phase == Configuring {
		j.Role = p.chooseRole()
	}
	p.changef("PostgreSQL %d in %s restarts once, as node %s. %s is disabled, also at boot.", p.major(), j.DataDir, p.Self.Name, j.Service.Unit)
	p.changef("The server reads its settings from %s and %s, and its standard error goes to %s/postgresql.log.", j.place.File, filepath.Join(j.DataDir, conf.MainFile), j.StateDir)
	p.changef("The roles %s and %s are created. Once a replica has joined, commits wait for a replica.", j.Role, certs.WitnessName)
	p.set("postgres.replication.user", j.Role)
	p.planAddresses()
	p.planReplication(nodes)
	p.planCertificate()
	// These steps are independent, and the operator should learn about all obstacles in one run.
	errAccess := p.planAccess()
	errParameters := p.planParameters()
	errNeeds := p.findNeeds(ctx, j)
	return p, errors.Join(append(p.problems, errAccess, errParameters, errNeeds)...)
}

// chooseRole returns an unused name, because pghad sets the password of its replication role.
func (p *Plan) chooseRole() string {
	if _, taken := p.Passwords[certs.WitnessName]; taken {
		p.refusef("pghad reserves the role name %s; rename or drop that role", certs.WitnessName)
	}
	for name := "pghad_replicator"; ; name += "_" {
		if _, taken := p.Passwords[name]; !taken {
			return name
		}
	}
}

// planAddresses keeps the addresses, port and sockets that clients use, and adds the node's address.
func (p *Plan) planAddresses() {
	listen := splitList(p.Settings["listen_addresses"])
	wildcard := "0.0.0.0"
	if strings.Contains(p.Self.Address, ":") {
		wildcard = "::"
	}
	p.Cluster.Inherited.ListenOnAll = slices.Contains(listen, "*") || slices.Contains(listen, wildcard)
	if !p.Cluster.Inherited.ListenOnAll && !slices.Contains(listen, p.Self.Address) {
		listen = append(listen, p.Self.Address)
		p.changef("listen_addresses also includes %s, for the other nodes.", p.Self.Address)
	}
	sockets := splitList(p.Settings["unix_socket_directories"])
	if len(sockets) == 0 || !filepath.IsAbs(sockets[0]) {
		p.refusef("unix_socket_directories must start with an absolute path; change it, and restart the server")
		return
	}
	p.Existing.Listen = listen
	p.Cluster.Inherited.SocketDir = sockets[0]
	p.set("postgres.port", p.Settings["port"])
	p.setList("postgres.extra_socket_dirs", sockets[1:])
}

// planReplication checks that the existing standbys and slots can coexist with those of the nodes.
func (p *Plan) planReplication(nodes []string) {
	for _, sender := range p.Senders {
		// A node's application_name is NODE.INCARNATION, and PostgreSQL ignores its case. Another
		// standby with such a name could acknowledge commits that the node does not have.
		name, _, _ := strings.Cut(strings.ToLower(sender.Name), ".")
		if slices.Contains(nodes, name) {
			p.refusef("the standby at %s has the application_name %q, which belongs to node %s; rename one of them", sender.Address, sender.Name, name)
		}
		p.notef("%q at %s keeps streaming from this host. pghad does not manage it, and commits do not wait for it.", sender.Name, sender.Address)
	}
	for _, slot := range slices.Sorted(maps.Keys(p.Slots)) {
		if strings.HasPrefix(slot, record.SlotPrefix) {
			p.refusef("the replication slot %s has a name that pghad reserves; replace or drop it", slot)
		}
		p.notef("The replication slot %s remains on this host. For failovers, see postgres.slots and /usr/share/doc/pghad/docs/logical.md.", slot)
	}
	p.planSenderLimits(len(nodes))
}

// planSenderLimits makes room for the nodes in addition to the existing consumers of WAL.
func (p *Plan) planSenderLimits(nodes int) {
	const (
		pghadMinimum = 5
		pghadDefault = 16
	)
	consumers := max(len(p.Senders), len(p.Slots))
	needed := max(pghadMinimum, consumers+2*nodes) // A clone uses two walsenders.
	if needed > pghadDefault {
		p.parameters["max_replication_slots"] = strconv.Itoa(max(needed, p.number("max_replication_slots")))
	}
	if consumers == 0 {
		return
	}
	// A standby stops replaying if its primary raises this parameter, so the value stays.
	p.parameters["max_wal_senders"] = p.Settings["max_wal_senders"]
	if p.number("max_wal_senders") < needed {
		p.refusef("max_wal_senders must be at least %d; raise it on the existing standbys first, and then on this server", needed)
	}
}

// archiveCommand returns the command that is in effect, or "".
func (p *Plan) archiveCommand() string {
	if p.Settings["archive_mode"] == "off" {
		return ""
	}
	return p.Settings["archive_command"]
}

var (
	// unlisted matches the parameters whose change has no visible effect or has its own sentence.
	unlisted = regexp.MustCompile(`^(data_directory|hba_file|ident_file|listen_addresses|port|unix_socket_directories|primary_\w+|recovery_target\w*|pghad\.\w+|\w+_command)$`)
	// unsafeCommit matches a role's or database's setting that gives up durability.
	unsafeCommit = regexp.MustCompile(`(?i)^synchronous_commit=(off|false|no|0|local|remote_write)$`)
)

// planParameters keeps the server's parameters where pghad allows that, and lists the other ones.
func (p *Plan) planParameters() error {
	p.set("bootstrap_from", config.FromExisting)
	if file := p.Settings["config_file"]; file != filepath.Join(p.Settings["data_directory"], conf.MainFile) {
		p.set("existing.config_file", file)
	}
	p.set("postgres.archive.command", p.archiveCommand())
	p.set("backup.restore_command", p.Settings["restore_command"])
	p.checkSettings()

	first, err := p.preview(p.parameters)
	if err != nil {
		return err
	}
	before := conf.Effective(first.Files, first.Altered, p.CommandLine)
	p.keepParameters(before)

	final, err := p.preview(p.parameters)
	p.listChanges(before, final.After)
	for _, name := range slices.Sorted(maps.Keys(p.parameters)) {
		setting := config.Setting{Key: "postgres.parameters", Entry: name, Value: p.parameters[name]}
		p.Existing.Settings = append(p.Existing.Settings, setting)
	}
	return err
}

// preview returns the server's settings now, and under pghad with the given postgres.parameters.
func (p *Plan) preview(parameters map[string]string) (pgctl.TakeOverPreview, error) {
	controller := pgctl.Config{
		DataDir:       p.Settings["data_directory"],
		Name:          p.Self.Name,
		Parameters:    parameters,
		Archive:       pgctl.Archive{Command: p.archiveCommand()},
		StreamTimeout: 8 * time.Second, // with the default timing
	}
	return pgctl.PreviewTakeOver(controller, pgctl.Existing{ConfigFile: p.Settings["config_file"]})
}

// keepParameters adds the current values that the takeover would lose to postgres.parameters.
func (p *Plan) keepParameters(current map[string]string) {
	// All nodes get these parameters, but each has its own certificate; see planCertificate.
	shared := maps.Clone(current)
	maps.DeleteFunc(shared, func(name, _ string) bool { return conf.IsHostTLSSetting(name) })
	after := func(parameters map[string]string) map[string]string {
		preview, _ := p.preview(parameters) // planParameters reports an error.
		return preview.After
	}
	maps.Copy(p.parameters, conf.KeepParameters(shared, p.parameters, after))
}

// listChanges reports which parameters get another value.
func (p *Plan) listChanges(before, after map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		// The server shows a value in its own units, so either spelling can prove it unchanged.
		shown := p.Settings[name]
		written := cmp.Or(before[name], shown)
		unchanged := conf.SameValue(written, after[name]) || conf.SameValue(shown, after[name])
		if !unchanged && !unlisted.MatchString(name) {
			p.changef("%s changes from %q to %q.", name, written, after[name])
		}
	}
}

// checkSettings refuses settings that would prolong the downtime or that pghad cannot make safe.
func (p *Plan) checkSettings() {
	for _, problem := range p.Errors {
		p.refusef("the server might not restart, because of %s", problem)
	}
	if len(p.Pending) > 0 {
		p.changef("The restart also applies your pending changes of %s, unless they are addresses or paths.", strings.Join(p.Pending, ", "))
	}
	switch {
	case p.Settings["archive_mode"] != "off" && p.Settings["archive_library"] != "":
		p.refusef("pghad cannot keep a former primary from archiving with archive_library; use archive_command instead")
	case p.ArchiveFails:
		p.refusef("WAL archiving is failing or behind, and the shutdown would wait for it; see pg_stat_archiver")
	case p.archiveCommand() != "":
		p.notef("After a failover, another host runs archive_command, so it must reach the same archive from there. For pghad restore, see /usr/share/doc/pghad/docs/backup.md.")
	}
	if slices.ContainsFunc(p.RoleSettings, unsafeCommit.MatchString) {
		p.notef("A role or database lowers synchronous_commit (see \\drds in psql). A failover can lose its latest commits.")
	}
}

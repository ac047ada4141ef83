package convert

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/pg/pgctl"
)

// This file plans the parameters of a converted server.

// archiveCommand returns the command that is in effect, or "".
func (p *Plan) archiveCommand() string {
	if p.Settings["archive_mode"] == "off" {
		return ""
	}
	return p.Settings["archive_command"]
}

var (
	// unlisted matches the parameters that do not change, or whose change has its own sentence.
	unlisted = regexp.MustCompile(`^(data_directory|hba_file|ident_file|listen_addresses|port|wal_retrieve_retry_interval|unix_socket_directories|primary_\w+|pghad\.\w+|\w+_command)$`)
	// unsafeCommit matches a role's or database's setting that gives up durability.
	unsafeCommit = regexp.MustCompile(`(?i)^synchronous_commit=(off|false|no|0|local|remote_write)$`)
)

// consequences explains the changes of parameters that clients, backups or monitoring notice.
var consequences = map[string]string{
	"archive_timeout":        "An idle server then archives a WAL file at that interval, up to 4.5 GiB a day before compression. Set the parameter to keep your value.",
	"cluster_name":           "Process titles show that name.",
	"fsync":                  "Writes become slower.",
	"full_page_writes":       "The server writes more WAL.",
	"lc_messages":            "Messages and the log are then in English.",
	"max_slot_wal_keep_size": "A slot whose client falls further behind is invalidated. Set the parameter to keep your value.",
	"synchronous_commit":     "Commits become slower. A session or a role can still lower it.",
	"wal_log_hints":          "Without data checksums, the server writes more WAL.",
	"wal_receiver_timeout":   "A subscription reconnects if its publisher is silent for that long.",
	"wal_sender_timeout":     "A replication client that is silent for that long is disconnected.",
}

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
	p.written = conf.Effective(first.Files, first.Altered, p.CommandLine)
	p.keepParameters(p.written)

	final, err := p.preview(p.parameters)
	p.listChanges(final.After)
	for _, name := range slices.Sorted(maps.Keys(first.Altered)) {
		if conf.IsManaged(name) || conf.IsHostTLSSetting(name) || final.After[name] != first.Altered[name] {
			p.altered = append(p.altered, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.parameters)) {
		setting := config.Setting{Key: "postgres.parameters", Entry: name, Value: p.parameters[name]}
		p.Existing.Settings = append(p.Existing.Settings, setting)
	}
	return err
}

// preview returns the server's settings now, and under pghad with the given postgres.parameters.
func (p *Plan) preview(parameters map[string]string) (servercheck.TakeOverPreview, error) {
	controller := pgctl.Config{
		DataDir:       p.Settings["data_directory"],
		Name:          p.Self.Name,
		Parameters:    parameters,
		Archive:       pgctl.Archive{Command: p.archiveCommand()},
		StreamTimeout: 8 * time.Second, // with the default timing
	}
	return pgctl.Inspect(controller).PreviewTakeOver(p.Settings["config_file"])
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
func (p *Plan) listChanges(after map[string]string) {
	if _, chosen := after["archive_timeout"]; !chosen && p.archiveCommand() != "" {
		timeout := fmt.Sprintf("%.0fmin", localnode.ArchiveTimeout.Minutes())
		after = conf.Effective(after, map[string]string{"archive_timeout": timeout})
	}
	var minor []string
	for _, name := range slices.Sorted(maps.Keys(after)) {
		// The server shows a value in its own units, so either spelling can prove it unchanged.
		shown := p.Settings[name]
		written := cmp.Or(p.written[name], shown)
		unchanged := conf.SameValue(written, after[name]) || conf.SameValue(shown, after[name])
		switch {
		case unchanged || unlisted.MatchString(name):
		case consequences[name] != "":
			p.noticed.Addf("%s changes from '%s' to '%s'. %s", name, written, after[name], consequences[name])
		default:
			minor = append(minor, handover.DescribeSetting(name, after[name]))
		}
	}
	if len(minor) > 0 {
		p.other.Addf("Replication and failovers need these settings: %s.", strings.Join(minor, ", "))
	}
	if p.archiveCommand() != "" && p.Settings["restore_command"] == "" {
		p.lacking.Addf("Set backup.restore_command. Without it, archiving can stop after a change of the primary; see %s/backup.md#the-wal-archive.", manual)
	}
	if p.major() >= 17 && p.Settings["wal_level"] == "logical" {
		p.noticed.Addf("A logical slot with the option failover sends a change only once the replicas have it (synchronized_standby_slots). " +
			"For that, the replicas turn on sync_replication_slots and hot_standby_feedback.")
	}
	p.other.Addf("pghad sets primary_conninfo, primary_slot_name, restore_command, max_standby_streaming_delay, max_standby_archive_delay " +
		"and wal_retrieve_retry_interval for each node's role. It adds its module to shared_preload_libraries, with the parameters pghad_hold.active and pghad_hold.subscriptions.")
}

// checkSettings refuses settings that would prolong the downtime or that pghad cannot make safe.
func (p *Plan) checkSettings() {
	for _, problem := range p.Errors {
		p.refusef("the server might not restart, because of %s", problem)
	}
	if len(p.Pending) > 0 {
		p.noticed.Addf("The restart also applies your pending changes of %s, unless they are addresses or paths.", strings.Join(p.Pending, ", "))
	}
	switch {
	case p.Settings["archive_mode"] != "off" && p.Settings["archive_library"] != "":
		p.refusef("pghad cannot keep a former primary from archiving with archive_library; use archive_command instead")
	case p.ArchiveFails:
		p.refusef("WAL archiving is failing or behind; see pg_stat_archiver")
	case p.archiveCommand() != "":
		p.noticed.Addf("archive_command shows a wrapper, which runs your command only on the primary. Your command moves to postgres.archive.command.")
		p.lacking.Addf("Another host then runs your archive command, so it must reach the same archive from there. For pghad restore, see %s/backup.md.", manual)
	}
	if slices.ContainsFunc(p.RoleSettings, unsafeCommit.MatchString) {
		p.lacking.Addf("A role or database lowers synchronous_commit (see \\drds in psql). A failover can lose its latest commits.")
	}
}

package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/pg/pgctl"
)

// Source is a backup as the data of a new cluster. It implements setup.Source.
type Source struct {
	Commands config.Backup
	Request  replace.RestoreRequest // without Replacing, which Run supplies
	// Drill is true unless the operator has confirmed that the old cluster is gone.
	Drill bool
	// Run calls restore with the node's configuration and the operator's console.
	Run func(ctx context.Context, restore func(*config.Config, replace.Replacing) error) error

	// Report is set by Load.
	Report *Report
}

// Report describes the configuration that a new cluster has taken from a backup. The JSON format is
// stable.
type Report struct {
	BackupTime  time.Time `json:"backup_time"`  // the time as of which the settings were restored
	AccessRules []string  `json:"access_rules"` // redacted
	Archiving   bool      `json:"archiving"`
	NotRestored []Loss    `json:"not_restored"`
}

// String implements setup.Source.
func (s *Source) String() string {
	return fmt.Sprintf("backup %q %s drill %t", s.Commands.Command, s.Request.Backup.Source(), s.Drill)
}

// Settings implements setup.Source. The nodes of a drill get no commands, because production still uses
// whatever those act on. They would archive to its repository, fetch the WAL of its later timelines,
// and move its addresses in callbacks.
func (s *Source) Settings(given []config.Setting) []config.Setting {
	if s.Drill {
		return slices.DeleteFunc(slices.Clone(given), config.Setting.IsCommand)
	}
	return given
}

// Load implements setup.Source.
func (s *Source) Load(ctx context.Context, node setup.FirstNode) error {
	return s.Run(ctx, func(cfg *config.Config, operator replace.Replacing) error {
		request := s.Request
		request.Replacing = operator
		request.AllowSingleCopy = node.Alone
		return replace.RestoreNewCluster(ctx, cfg, request, s.Commands, func() (*config.Config, error) {
			return s.configure(ctx, cfg, node, operator)
		})
	})
}

// configure takes the settings from the backup that was copied to the node, after a confirmation.
func (s *Source) configure(ctx context.Context, cfg *config.Config, node setup.FirstNode, operator replace.Replacing) (*config.Config, error) {
	dir := cfg.Postgres.DataDir
	user, err := host.LookupUser(cfg.Postgres.OSUser)
	if err != nil {
		return nil, err
	}
	found, base, err := prepareCopy(user, dir)
	if err != nil {
		return nil, err
	}
	planned, err := found.planWith(node.Settings)
	if err != nil {
		return nil, err
	}
	final, err := node.Preview(planned.file)
	if err == nil {
		final, err = final.WithRecord(planned.record)
	}
	if err != nil {
		return nil, fmt.Errorf("could not use the settings in the backup; replace them with --settings: %w", err)
	}
	if err := pgctl.Inspect(localnode.LocalServer(final)).CheckCommitModule(ctx); err != nil {
		return nil, task.Refused(errors.New(configkey.InKeys(err.Error())))
	}
	s.Report = s.newReport(final, base, slices.Concat(planned.losses, found.resized(final)), node)
	for _, line := range s.Report.lines(time.Now()) {
		operator.Say(line)
	}
	if err := operator.Confirm(ctx, "Create cluster "+cfg.Cluster+" with these access rules?"); err != nil {
		return nil, err
	}
	return final, node.Configure(planned.file)
}

// prepareCopy disables what must not take effect in a copied backup. It returns the backup's
// configuration, and the time at which the backup started.
func prepareCopy(user host.User, dir string) (backedUp, time.Time, error) {
	found := readBackedUp(dir)
	base, err := datadir.ReadBackup(dir)
	if err != nil {
		return found, time.Time{}, err
	}
	disabled, err := conf.DisableHostSettings(user, dir)
	for _, name := range disabled {
		found.Omitted = append(found.Omitted, parametersKey+"."+name)
	}
	slices.Sort(found.Omitted)
	found.Omitted = slices.Compact(found.Omitted)
	return found, base.Time, err
}

func (s *Source) newReport(cfg *config.Config, backupTime time.Time, losses []Loss, node setup.FirstNode) *Report {
	report := &Report{BackupTime: backupTime, AccessRules: []string{}, Archiving: cfg.Postgres.Archive.Command != ""}
	for _, rule := range cfg.Postgres.HBA {
		report.AccessRules = append(report.AccessRules, redact.Rule(rule))
	}
	report.NotRestored = slices.DeleteFunc(append([]Loss{}, losses...), func(loss Loss) bool {
		return loss.Setting == archiveKey || loss.Setting == "zone" && cfg.Zone != ""
	})
	lose := func(setting, reason string) { report.NotRestored = append(report.NotRestored, Loss{setting, reason}) }
	switch {
	case s.Drill:
		lose(archiveKey, "a drill archives nothing, and its nodes get none of the commands in --settings")
	case !report.Archiving:
		lose(archiveKey, "is not in --settings, so the cluster archives nothing")
	}
	if cfg.Initdb.PasswordFile == "" {
		lose("initdb.password_file", "the roles keep their passwords, but pghad dsn prints the application's only if you supply it with --database-password")
	}
	if !node.KeepsTrust {
		lose("ca.crt", "the cluster has a new CA, so clients need the new file")
	}
	return report
}

// lines returns the report as text.
func (r *Report) lines(now time.Time) []string {
	lines := []string{fmt.Sprintf("The backup started at %s, %s ago. Its settings lack any later changes, because the WAL archive does not contain them.",
		r.BackupTime.Format(pitr.TimeLayout), describeAge(now.Sub(r.BackupTime))), "Access rules:"}
	for _, rule := range r.AccessRules {
		lines = append(lines, "  "+rule)
	}
	if len(r.AccessRules) == 0 {
		lines = append(lines, "  none, so only pghad can connect until you set "+hbaKey)
	}
	lines = append(lines, "Not restored:")
	for _, loss := range r.NotRestored {
		lines = append(lines, "  "+loss.Setting+": "+loss.Reason)
	}
	return lines
}

func describeAge(age time.Duration) string {
	const day = 24 * time.Hour
	if age >= 2*day {
		return fmt.Sprintf("%d days", age/day)
	}
	return age.Round(time.Second).String()
}

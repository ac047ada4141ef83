package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/stored"
)

// ManualUpgrade records new data that an operator has already put in the data directory.
type ManualUpgrade struct{}

// MarshalJSON implements json.Marshaler; see Work.UnmarshalJSON.
func (*ManualUpgrade) MarshalJSON() ([]byte, error) { return []byte(`{"here":true}`), nil }

// Command implements Operation.
func (*ManualUpgrade) Command() string { return "upgrade" }

func (*ManualUpgrade) install(ctx context.Context, n *Node, w *Work) error {
	if err := n.keeper.Disown(); err != nil {
		return err
	}
	return n.adopt(ctx, *w)
}

// rollBack leaves it to the operator to move the old data back.
func (*ManualUpgrade) rollBack(_ context.Context, n *Node, _ Work) error { return n.keeper.Disown() }

// endFile holds the counters that NoteEnd saves.
func endFile(cfg *config.Config) host.StateFile[major.Counters] {
	return stateFile[major.Counters](cfg, "ended.json")
}

// NoteEnd saves the counters from the control file of a primary that was shut down cleanly, so that
// the result of a manual pg_upgrade can be recognized later. It does nothing if the shutdown was
// not clean.
func NoteEnd(ctx context.Context, cfg *config.Config) error {
	c, err := counters(ctx, cfg)
	if err != nil || !c.Clean {
		return err
	}
	return endFile(cfg).Write(c)
}

// UpgradedByHand reports whether an operator has replaced the node's data, which had the given
// system identifier, with the result of pg_upgrade. It returns the old and new major versions.
func (n *Node) UpgradedByHand(ctx context.Context, now stored.Cluster, system string) (from, to int, is bool) {
	disk, err := n.keeper.Inspect()
	if err != nil || system == "" {
		return 0, 0, false
	}
	// pg_upgrade gives the data a new identifier, while the store still has the old one.
	if disk.SystemID == system || now.Initialize.Value != system {
		return 0, 0, false
	}
	from, to, err = Upgraded(ctx, n.cfg)
	if err != nil {
		n.logger.WarnContext(ctx, "the data directory has an unexpected system identifier", "system", disk.SystemID, "reason", err)
	}
	return from, to, err == nil
}

// ForgetEnd deletes the counters that NoteEnd saved. It is called when the server is about to
// start. The counters are kept if they belong to a different system identifier than the current
// data.
func (n *Node) ForgetEnd() error {
	old, _, err := endFile(n.cfg).Read()
	disk, unread := n.keeper.Inspect()
	if other := unread != nil || disk.SystemID != old.System; err == nil && other {
		return nil
	}
	return durable.Remove(endFile(n.cfg).Path)
}

// Upgraded returns the old and new major versions if the data directory holds the result of a manual
// pg_upgrade of this node's data. Otherwise, the error explains why it does not.
func Upgraded(ctx context.Context, cfg *config.Config) (from, to int, err error) {
	old, noted, err := endFile(cfg).Read()
	if err != nil || !noted {
		return 0, 0, cmp.Or(err, errors.New("no clean shutdown of the previous data is recorded"))
	}
	now, err := counters(ctx, cfg)
	if err != nil {
		return 0, 0, err
	}
	if why := now.Continues(old); why != "" {
		return 0, 0, fmt.Errorf("the data is not an upgrade of the previous data: %s", why)
	}
	return old.Major, now.Major, nil
}

func counters(ctx context.Context, cfg *config.Config) (major.Counters, error) {
	p := cfg.Postgres
	version, err := major.Version(p.DataDir)
	if err != nil {
		return major.Counters{}, err
	}
	binDir, _ := bindir.Resolve(p.BinDir, version) // checked below
	if found, err := bindir.Version(binDir); binDir == "" || err != nil || found/10000 != version {
		if binDir, err = bindir.Find(version); err != nil {
			return major.Counters{}, err
		}
	}
	return major.Read(ctx, binDir, p.DataDir, p.OSUser)
}

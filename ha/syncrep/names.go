package syncrep

import (
	"context"
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// plainIncarnation is the incarnation of all members whose names do not include one.
const plainIncarnation = "0"

// plainNames adapts a server whose standbys use names without an incarnation, as with repmgr and
// Patroni. The server's name "node2" becomes the member "node2.0", even if the name contains dots.
type plainNames struct {
	Server
	members []quorum.Member // only these are translated, because a setting may contain dummy names
}

func (s plainNames) SetSync(ctx context.Context, setting pg.SyncSetting) error {
	setting.Names = slices.Clone(setting.Names)
	for i, name := range setting.Names {
		if at := slices.IndexFunc(s.members, func(m quorum.Member) bool { return m.String() == name }); at >= 0 {
			setting.Names[i] = s.members[at].Node
		}
	}
	return s.Server.SetSync(ctx, setting)
}

func (s plainNames) SyncView(ctx context.Context) (pg.SyncView, error) {
	view, err := s.Server.SyncView(ctx)
	view.Setting.Names = slices.Clone(view.Setting.Names)
	view.Senders = slices.Clone(view.Senders)
	for i, name := range view.Setting.Names {
		view.Setting.Names[i] = s.member(name)
	}
	for i, sender := range view.Senders {
		view.Senders[i].Name = s.member(sender.Name)
	}
	return view, err
}

// member converts a plain name from the server to the name of its member.
func (s plainNames) member(name string) string {
	if m := plain(name); slices.Contains(s.members, m) {
		return m.String()
	}
	return name
}

func plain(name string) quorum.Member {
	return quorum.Member{Node: name, Incarnation: plainIncarnation}
}

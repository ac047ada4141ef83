package lead

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Committed returns the highest LSN of a primary that every automatic election preserves, or zero if
// too few standbys are connected. If commits wait for no standby, that is the flush position.
//
// The LSN must satisfy both the record and the server's setting. During a quorum change, either of
// them can be the stricter one, and the next election may use either.
func Committed(server pg.Status, recorded quorum.Config) pg.LSN {
	return min(server.Flushed, flushedBy(server, recorded.Setting()), flushedBy(server, server.Sync))
}

// flushedBy returns the highest LSN that enough standbys of a setting have flushed. If several
// connections use one name, only one of them can be the member, so the lowest position counts.
func flushedBy(server pg.Status, setting pg.SyncSetting) pg.LSN {
	if setting.Empty() {
		return server.Flushed
	}
	var flushed []pg.LSN
	for _, name := range setting.Names {
		var positions []pg.LSN
		for _, sender := range server.Senders {
			if sender.Name == name {
				positions = append(positions, sender.Flush)
			}
		}
		if len(positions) > 0 {
			flushed = append(flushed, slices.Min(positions))
		}
	}
	if len(flushed) < setting.K {
		return 0
	}
	slices.Sort(flushed)
	return flushed[len(flushed)-setting.K]
}

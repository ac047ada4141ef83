package lead

import (
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// PromotionSetting returns the synchronous setting with which a new primary starts.
//
// The recorded k is 0 if the former primary was running without standbys or had just left async
// mode. The new primary then starts with a setting that requires one acknowledgment. The quorum
// tracker later records that setting, or clears it if no member is streaming.
func PromotionSetting(recorded quorum.Config) pg.SyncSetting {
	if len(recorded.Members) > 0 && recorded.Mode != quorum.ModeAsync {
		recorded.K = max(recorded.K, 1)
	}
	return recorded.Setting()
}

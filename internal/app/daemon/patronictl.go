package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// patronictl edit-config writes the cluster-wide configuration record directly. It adds Patroni's
// keys or changes values, but does not increment the version. Every node that sees such an edit
// translates it and tries to write the result as the next version. The first write wins.

// editor is the author recorded for a translated edit.
const editor = "patronictl edit-config"

// editAttempts is the number of attempts to write a translated edit while the store is unavailable.
const editAttempts = 5

// wasEdited reports whether patronictl has edited the record.
func (s *settings) wasEdited(got record.Config) bool {
	if got.Patroni != nil {
		return true
	}
	// Other values under the accepted version cannot come from pghad, which increments it.
	accepted := s.cached.Accepted
	return got.Version > 0 && sameVersion(got, accepted) && !sameValues(got.Values, accepted.Values)
}

// sameValues compares the values as decoded JSON, because another program may format them
// differently.
func sameValues(a, b map[string]json.RawMessage) bool {
	var x, y any
	if json.Unmarshal(stored.Encode(a), &x) != nil || json.Unmarshal(stored.Encode(b), &y) != nil {
		return false
	}
	return reflect.DeepEqual(x, y)
}

// applyEdit writes the translation of an edited record as the next version. An invalid edit is
// logged and reverted to the last accepted values.
func (s *settings) applyEdit(ctx context.Context, got record.Rec[record.Config]) {
	values, err := s.translateEdit(got.Value)
	if err != nil {
		s.logger.WarnContext(ctx, "rejected changes made with patronictl edit-config; use pghad edit-config",
			"problem", strings.ReplaceAll(configkey.InKeys(err.Error()), "\n", "; "))
		values = s.cached.Accepted.Values
	}
	for range editAttempts {
		requestCtx, cancel := context.WithTimeout(ctx, settingsTimeout)
		_, err = s.operator.WriteConfig(requestCtx, admin.ConfigView{Record: got}, values, editor)
		cancel()
		if err == nil || errors.Is(err, dcs.ErrConflict) || errors.Is(err, admin.ErrRefused) {
			return // This node will read the new version, whichever node wrote it.
		}
		if timectx.Pause(ctx, s.retryInterval) != nil {
			return
		}
	}
	s.logger.WarnContext(ctx, "could not apply changes made with patronictl edit-config yet", "error", err)
}

// translateEdit returns the validated pghad settings that correspond to an edited record.
func (s *settings) translateEdit(got record.Config) (map[string]json.RawMessage, error) {
	before, err := config.DecodeRecord(got)
	if err != nil {
		return nil, err
	}
	after, err := before.Merge(editor, stored.Encode(config.FromPatroni(got.Patroni)))
	if err != nil {
		return nil, err
	}
	cfg, err := s.base.WithRecord(after)
	if err == nil {
		err = s.checkRecord(cfg)
	}
	return after.Values(), err
}

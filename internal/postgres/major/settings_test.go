package major

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNewSettings(t *testing.T) {
	t.Parallel()
	running := map[string]string{
		locksSetting: "100", "max_replication_slots": "12", libraryPathSetting: "/opt/17:$libdir", "output_plugin_libraries": "wal2json",
	}
	for name, c := range map[string]struct {
		from, to         int
		parameters, want map[string]string
	}{
		"the running server's values": {170000, 180000, nil, map[string]string{
			locksSetting: "100", "max_active_replication_origins": "12", libraryPathSetting: "/opt/17:$libdir",
			"output_plugin_libraries": "wal2json", "extension_control_path": "",
		}},
		"values for the new version": {
			170000, 180000,
			map[string]string{libraryPathSetting: "/opt/18", "extension_control_path": "/opt/share", "port": "1"},
			map[string]string{libraryPathSetting: "/opt/18:$libdir", "extension_control_path": "/opt/share", "port": ""},
		},
		"to PostgreSQL 19":   {180000, 190000, nil, map[string]string{locksSetting: "200", "max_active_replication_origins": ""}},
		"from PostgreSQL 19": {190000, 200000, nil, map[string]string{locksSetting: "100"}},
	} {
		u := &Upgrade{cfg: Config{Parameters: c.parameters}, version: c.from, settings: running}
		got := u.newSettings(c.to)
		for setting, want := range c.want {
			require.Equal(t, want, got[setting], "%s: %s", name, setting)
		}
	}
}

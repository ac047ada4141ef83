package conf

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOverride(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, value, want string }{
		{"wal_sender_timeout", "", "8000ms"},
		{"wal_sender_timeout", "0", "8000ms"},
		{"wal_sender_timeout", "60s", "8000ms"},
		{"wal_sender_timeout", "1min", "8000ms"},
		{"wal_sender_timeout", "8001", "8000ms"},
		{"wal_sender_timeout", "never", "8000ms"},
		{"wal_sender_timeout", "5 fortnights", "8000ms"},
		{"wal_sender_timeout", "8s", ""},
		{"wal_sender_timeout", "2000", ""},
		{"wal_sender_timeout", "2500 ms", ""},
		{"wal_sender_timeout", "0.1min", ""},
		{"db_user_namespace", "", ""},
		{"db_user_namespace", "False", ""},
		{"db_user_namespace", "on", "off"},
		{"dynamic_library_path", "", ""},
		{"dynamic_library_path", "/opt/lib:$libdir", ""},
		{"dynamic_library_path", "/opt/lib", "/opt/lib:$libdir"},
		{"lc_messages", "", "C"},
		{"lc_messages", "de_DE.UTF-8", "C"},
		{"log_min_messages", "debug5", ""},
		{"log_min_messages", "PANIC", "fatal"},
		{"log_min_messages", "warning, startup:PANIC", "warning, startup:fatal"},
		{"wal_sender_shutdown_timeout", "", ""},
		{"wal_sender_shutdown_timeout", "0", "-1"},
		{"post_auth_delay", "0", ""},
		{"post_auth_delay", "0s", ""},
		{"pre_auth_delay", "1min", "0"},
	} {
		c := &Files{Version: 190000, StreamTimeout: 8 * time.Second, Logger: slog.New(slog.DiscardHandler), Parameters: map[string]string{strings.ToUpper(tc.name): tc.value}}
		written := func(file string) string {
			for _, line := range c.override(file) {
				if line.Name == tc.name {
					return line.Value
				}
			}
			return ""
		}
		require.Equal(t, tc.want, written(tc.name+" = 1\n"), tc)
		c.Parameters = nil
		require.Equal(t, tc.want, written(tc.name+" = '"+tc.value+"' # mine\n"), tc)
	}
}

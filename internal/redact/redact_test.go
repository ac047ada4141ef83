package redact_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/redact"
)

func TestParameter(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]string{
		"work_mem": "64MB", "JIT": "off", "random_page_cost": "1.1", "TimeZone": "Europe/Oslo", "log_min_duration_statement": "-1",
		"shared_preload_libraries": "a, b", "pg_stat_statements.track": "all", "app.unset": "",
	} {
		require.Equal(t, value, redact.Parameter(name, value), name)
	}
	for name, value := range map[string]string{
		"app.jwt": "word", "app.pin": "1234", "ssl_passphrase_command": "echo word", "primary_conninfo": "password=word", "misspelled": "word",
	} {
		require.Equal(t, redact.Mark, redact.Parameter(name, value), name)
	}
}

func TestRule(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"local all all peer map=admins",
		"hostssl  a, b  \"CN=some one\" 10.0.0.0/8 cert clientname=DN",
		"host all all 10.0.0.0 255.0.0.0 md5",
		`host all all all ldap ldapserver=x ldapbinddn="cn=a, dc=b"`,
		"include_dir rules",
	} {
		require.Equal(t, line, redact.Rule(line))
	}
	require.Equal(t, "host all all all ldap ldapbindpasswd=[redacted] ldapport=1", redact.Rule(`host all all all ldap ldapbindpasswd="a b" ldapport=1`))
	for _, line := range []string{
		`host all all all ldap "ldapbindpasswd"=LEAK`,
		"host all all all ldap\tldapbindpasswd=LEAK#LEAK",
		`host all all all ldap ldapbindpasswd=a LEAK leak=LEAK`,
		`host all all all ldap ldapbindpasswd LEAK`,
		`host all all all ldap ldapbindpasswd="a LEAK`,
		`host all all all ldap ldapserver=x,ldapbindpasswd=LEAK`,
		`host all all all ldap ldapurl=ldap://a:LEAK@x/`,
		`host all all all radius radiussecrets=LEAK, LEAK`,
		`host all all all oauth validator.key=LEAK`,
		`host all ldap ldapbindpasswd=a LEAK`,
		`local all all ldap LEAK`,
		`host all all all md5 # the password is LEAK`,
	} {
		require.NotContains(t, strings.ToUpper(redact.Rule(line)), "LEAK", line)
	}
}

func TestCommands(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{
		"": "", "/bin/push": "/bin/push", "wal-g wal-push %p": "wal-g [redacted]", "KEY=word wal-g": "[redacted]",
	} {
		require.Equal(t, want, redact.Script(command))
	}
	const output = "/opt/Tool2: archive-push of /srv/wal/15/0001 to [redacted] failed: bad key [redacted]"
	require.Equal(t, output, redact.Output(
		"/opt/Tool2: archive-push of /srv/wal/15/0001 to https://x/T0KEN failed: bad key AKIA123",
		"/opt/Tool2", "KEY='AKIA123' archive-push /srv/wal/15/%f --url=https://x/T0KEN"))
}

func TestServerLog(t *testing.T) {
	t.Parallel()
	const prefix = "2027-01-01 00:00:00.000 UTC [7] app@shop "
	for _, message := range []string{
		"LOG:  checkpoint starting: time",
		"LOG:  00000: redo starts at 0/3000028",
		`LOG:  parameter "work_mem" changed to "64MB"`,
		"ERROR:  requested WAL segment 000000010000000000000003 has already been removed",
		`FATAL:  could not open file "global/pg_control": Permission denied`,
		"PANIC:  stuck spinlock",
	} {
		require.Equal(t, prefix+message+"\n", redact.ServerLog(prefix+message))
		require.Equal(t, message+"\n", redact.ServerLog(message))
		require.False(t, redact.IsClientMessage(prefix+message))
	}
	for _, message := range []string{
		`ERROR:  invalid input syntax for type integer: "LEAK"`,
		`FATAL:  invalid input syntax for type integer: "LEAK"`,
		`ERROR:  could not open file "LEAK" for reading`,
		"ERROR:  LEAK PANIC:  LEAK",
		"LOG:  LEAK", "WARNING:  LEAK", "NOTICE:  LEAK", "HINT:  LEAK", "CONTEXT:  COPY t, line 1: LEAK",
		"DETAIL:  Failed process was running: LEAK",
		"STATEMENT:  checkpoint LEAK\n\tLEAK LOG:  checkpoint LEAK",
		`LOG:  parameter "app.jwt" changed to "LEAK"`,
		"LOG:  parameter \"app.jwt\" changed to \"LEAK\n\tLEAK\"",
	} {
		severity, _, _ := strings.Cut(message, "  ")
		require.Equal(t, prefix+severity+"  [redacted]\n", redact.ServerLog(prefix+message))
		require.Equal(t, severity+"  [redacted]\n", redact.ServerLog(message))
	}
	require.Equal(t, "[redacted]\n", redact.ServerLog("upload: bad key LEAK"))
}

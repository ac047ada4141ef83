package client

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlySuperuserSessionsTurnOffAuditing(t *testing.T) {
	t.Parallel()
	require.Equal(t, "none", SettingsOf(150000, true)["pgaudit.log"])
	require.NotContains(t, SettingsOf(150000, false), "pgaudit.log", "the server would refuse the connection")
}

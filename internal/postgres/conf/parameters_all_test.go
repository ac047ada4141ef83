package conf

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckParametersReportsAllErrors(t *testing.T) {
	t.Parallel()
	parameters := map[string]string{"archive_mode": "on", "hot_standby": "on", "port": "1", "fsync": "off", "no name": "", "jit": "on", "JIT": "on"}
	err := CheckParameters(parameters)
	for name := range parameters {
		require.ErrorContains(t, err, name)
	}
	require.ErrorContains(t, err, "Config.Port")
}

package diagnose

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPlainMessages(t *testing.T) {
	t.Parallel()
	const plain = "2026-01-01 [7] FATAL:  no \"room\"\n"
	require.Equal(t, plain, plainMessages(plain))
	require.Equal(t, "LOG:  starting\nFATAL:  no \"room\"\n", plainMessages(
		`2026-01-01 10:00:00.000 UTC,,,7,,69.7,1,,2026-01-01 10:00:00 UTC,,0,LOG,00000,"starting",,,,,,,,,"","postmaster",,0`+"\n"+
			`2026-01-01 10:00:00.000 UTC,,,7,,69.7,2,,2026-01-01 10:00:00 UTC,,0,FATAL,XX000,"no ""room""","of ""any"" kind",,,,,,,,"","postmaster",,0`+"\n"))
	require.Equal(t, "FATAL:  no \"room\"\n", plainMessages(
		`{"timestamp":"2026-01-01","pid":7,"error_severity":"FATAL","state_code":"XX000","message":"no \"room\"","backend_type":"postmaster"}`+"\n"))
}

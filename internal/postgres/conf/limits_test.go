package conf

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLimitsIn(t *testing.T) {
	t.Parallel()
	limits := limitsIn(`
max_connections = 10
MAX_CONNECTIONS '0x20' # the last value wins
max_worker_processes = 010
max_wal_senders = 1.25e1
max_prepared_transactions = many
max_locks_per_transaction = 1e99
`)
	require.Equal(t, Limits{"max_connections": 32, "max_worker_processes": 8, "max_wal_senders": 12}, limits)
	required := Limits{"max_connections": 32, "max_wal_senders": 13, "max_prepared_transactions": 1}
	require.Equal(t, []string{"max_wal_senders"}, limits.Below(required))
}

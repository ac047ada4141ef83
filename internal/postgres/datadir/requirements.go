package datadir

import (
	"encoding/binary"
	"math"
	"os"
)

// Required lists the parameters that must be at least as high on a standby as on its primary. With
// a lower value, the standby fails to start or stops replaying. A standby records the primary's
// latest values in its control file.
var Required = []Requirement{
	{"max_connections", 180, 100},
	{"max_worker_processes", 184, 8},
	{"max_wal_senders", 188, 10},
	{"max_prepared_transactions", 192, 0},
	{"max_locks_per_transaction", 196, 64},
}

// Requirement is one of the Required parameters.
type Requirement struct {
	Name   string
	at     int // offset in the control file; see CheckpointGrowth
	preset int
}

// Default returns PostgreSQL's default value in the given version, as in server_version_num.
func (r Requirement) Default(version int) int {
	if r.Name == "max_locks_per_transaction" && version >= 190000 {
		return 128
	}
	return r.preset
}

// After these five parameters, the control file has a constant that PostgreSQL uses to check the
// floating-point format. Finding it at the expected offset confirms the offsets above.
const (
	floatFormatAt = 208
	floatFormat   = 1234567.0
)

// LeastRequired returns the primary's values of the Required parameters from the control file. It
// returns nil if the file cannot be read or has an unknown layout.
func LeastRequired(dataDir string) map[string]int {
	content, err := os.ReadFile(ControlPath(dataDir))
	if err != nil || len(content) < 512 || !hasValidChecksum(content) {
		return nil
	}
	content = content[CheckpointGrowth(content):]
	if math.Float64frombits(binary.NativeEndian.Uint64(content[floatFormatAt:])) != floatFormat {
		return nil
	}
	least := make(map[string]int, len(Required))
	for _, r := range Required {
		least[r.Name] = int(int32(binary.NativeEndian.Uint32(content[r.at:]))) //nolint:gosec // the field is a C int
	}
	return least
}

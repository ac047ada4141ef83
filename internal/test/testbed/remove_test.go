package testbed

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/pgdirs"
)

// TestRemoveAll verifies that RemoveAll deletes both the data and the shared memory of a killed
// server.
func TestRemoveAll(t *testing.T) {
	s := StartPostgres(t, nil)
	lock, err := os.ReadFile(filepath.Join(s.path("data"), "postmaster.pid"))
	require.NoError(t, err)
	id, ok := pgdirs.Segment(string(lock))
	require.True(t, ok, "%s", lock)
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%s/maps", strings.Fields(string(lock))[0]))
	require.NoError(t, err)
	dynamic := regexp.MustCompile(`/dev/shm/PostgreSQL\.\d+`).FindAllString(string(maps), -1)
	require.NotEmpty(t, dynamic)
	held := func() bool {
		text, err := os.ReadFile("/proc/sysvipc/shm")
		require.NoError(t, err)
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); len(fields) > 1 && fields[1] == strconv.Itoa(id) {
				return true
			}
		}
		return false
	}
	require.True(t, held(), "segment %d", id)
	require.NoError(t, s.Kill())
	require.True(t, held(), "a killed server should leave its segment behind")
	require.NoError(t, RemoveAll(s.path("data")))
	require.False(t, held())
	for _, path := range dynamic {
		require.NoFileExists(t, path)
	}
	require.NoDirExists(t, s.path("data"))
	require.NoError(t, RemoveAll(s.path("data")), "again")
}

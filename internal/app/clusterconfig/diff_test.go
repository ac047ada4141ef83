package clusterconfig

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
)

func TestDiffLists(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		before, after  string
		removed, added []int
	}{
		{"abc", "abc", nil, nil},
		{"ac", "abc", nil, []int{1}},
		{"abc", "ac", []int{1}, nil},
		{"abc", "axc", []int{1}, []int{1}},
		{"abcd", "bcda", []int{0}, []int{3}},
		{"abcd", "dabc", []int{3}, []int{0}},
		{"aa", "a", []int{1}, nil},
		{"", "ab", nil, []int{0, 1}},
	} {
		removed, added := diffLists(strings.Split(c.before, ""), strings.Split(c.after, ""))
		require.Equal(t, c.removed, removed, "%+v", c)
		require.Equal(t, c.added, added, "%+v", c)
	}
}

func TestChangedSecretIsReportedButNotShown(t *testing.T) {
	t.Parallel()
	record := func(password, memory string) *config.Record {
		r, err := config.ParseRecord("test", []byte("postgres: {parameters: {work_mem: "+memory+"}, hba: ['host all all all ldap ldapbindpasswd="+password+"']}"))
		require.NoError(t, err)
		return r
	}
	differences, lines := compare(record("hunter1", "4MB"), record("hunter2", "8MB"))
	require.Len(t, differences, 2)
	require.Len(t, lines, 4)
	require.NotContains(t, string(stored.Encode(differences))+strings.Join(lines, ""), "hunter")
	require.Contains(t, string(stored.Encode(differences)), `"before":"4MB","after":"8MB"`)
}

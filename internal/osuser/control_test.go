package osuser

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestControls(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	stranger := User{UID: os.Geteuid() + 4242}
	for name, mode := range map[string]os.FileMode{"closed": 0o755, "open": 0o777, "sticky": 0o777 | os.ModeSticky, "group": 0o775} {
		require.NoError(t, os.MkdirAll(filepath.Join(dir, name, "sub"), 0o755))
		require.NoError(t, os.Chmod(filepath.Join(dir, name), mode))
	}
	for name, target := range map[string]string{"closed/in": "../open/sub", "closed/safe": dir + "/closed/sub", "open/out": "../closed", "closed/loop": "loop"} {
		require.NoError(t, os.Symlink(target, filepath.Join(dir, name)))
	}
	for path, want := range map[string]bool{
		"closed/sub": false, "closed/new": false, "closed/safe/new": false, "sticky/sub": false, "group/sub": false,
		"open/sub": true, "open/out": true, "closed/in": true, "closed/in/../new": true, "sticky/new": true, "closed/loop": true,
	} {
		require.Equal(t, want, stranger.Controls(dir+"/"+path), path)
	}
	stranger.Groups = []int{os.Getegid()}
	require.True(t, stranger.Controls(dir+"/group/sub"))
	require.True(t, User{UID: os.Geteuid()}.Controls(dir+"/closed"))
}

func TestLookupAsksTheDirectoryService(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	require.NoError(t, os.WriteFile(dir+"/getent", []byte("#!/bin/sh\n[ $3 = remote ] && echo remote:x:2600:2601::/srv/remote:/bin/sh\n"), 0o755))
	require.NoError(t, os.WriteFile(dir+"/id", []byte("#!/bin/sh\necho 2601 110\n"), 0o755))
	found, err := Lookup("remote")
	require.NoError(t, err)
	require.Equal(t, User{Name: "remote", Home: "/srv/remote", UID: 2600, GID: 2601, Groups: []int{110, 2601}}, found)
	_, err = Lookup("no-such-user")
	require.Error(t, err)
}

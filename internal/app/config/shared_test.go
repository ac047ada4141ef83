package config

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
)

func TestAddSettings(t *testing.T) {
	t.Parallel()
	settings := []Setting{
		{Key: "backup.command", List: []string{"/bin/sh", "-c", "a: 'b' \"c\" # {dir}\n\\"}},
		{Key: "postgres.parameters", Entry: "a.b", Value: "null"},
		{Key: "postgres.parameters", Entry: "search_path", Value: ""},
		{Key: "postgres.hba", List: []string{}},
		{Key: "timing.silence", Value: "0s"},
	}
	const head = "cluster: orders\ndcs: {endpoints: [http://a:2379]}\n"
	for _, text := range []string{
		head,
		head + "postgres:\n",
		head + "postgres: # comment\r\n    parameters:\r\n# comment\r\n\r\n        ssl: on\r\n    listen:\r\n    - '*'\r\nnode: a",
	} {
		file := filepath.Join(t.TempDir(), "pghad.yaml")
		require.NoError(t, os.WriteFile(file, []byte(AddSettings(text, settings)), 0o600))
		cfg, err := Load(Options{File: file, Client: true})
		require.NoError(t, err, text)
		require.JSONEq(t, string(stored.Encode(settings)), string(stored.Encode(cfg.SharedSettings())), text)
	}
}

func TestZeroDurationNeedsNoUnit(t *testing.T) {
	t.Parallel()
	_, err := ParseRecord("edited", []byte("timing: {silence: 0}"))
	require.NoError(t, err)
}

func TestPatronictlRemovesParameter(t *testing.T) {
	t.Parallel()
	before, err := ParseRecord("edited", []byte("postgres: {parameters: {work_mem: 8MB, jit: off}}"))
	require.NoError(t, err)
	change := FromPatroni(map[string]json.RawMessage{"postgresql": []byte(`{"parameters": {"work_mem": "DEFAULT"}}`)})
	after, err := before.Merge("edited", stored.Encode(change))
	require.NoError(t, err)
	require.Equal(t, []Change{{Key: "postgres.parameters.work_mem", Before: before.shown()["postgres.parameters.work_mem"], Live: true}}, Changes(before, after))
}

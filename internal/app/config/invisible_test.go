package config_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestPastedValueIsAcceptedWithWarning(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{
		"cp\u00a0%p /wal/%f":       "U+00A0",
		"cp\u202f%p /wal/%f":       "U+202F",
		"cp “%p” /wal/%f":          "U+201C",
		"push –stanza=a %p":        "U+2013",
		"cp %p /wal\u200b/%f":      "U+200B",
		"cp %p /wal\ufe0f/%f":      "U+FE0F",
		"cp %p /wal\u3164/%f":      "U+3164",
		"cp %p /wal/données/日本/%f": "",
		"cp %p /wal/%f # “x”":      "",
	} {
		cfg := load(t, minimal+"  archive:\n    command: "+command+"\n")
		warnings := cfg.Warnings()
		if want == "" {
			require.Empty(t, warnings, command)
			continue
		}
		require.Equal(t, command, cfg.Postgres.Archive.Command)
		require.Len(t, warnings, 1, command)
		require.Equal(t, "postgres.archive.command", warnings[0].Key)
		require.Equal(t, cfg.File()+":10:14", warnings[0].Where)
		require.Contains(t, warnings[0].Sentence, want)
	}
}

// TestQuoteAdviceForAccessRule guards against advice that would keep a reject rule from matching.
func TestQuoteAdviceForAccessRule(t *testing.T) {
	t.Parallel()
	warnings := load(t, minimal+"  hba:\n    - host ‘orders’ all all reject\n").Warnings()
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0].Sentence, `only with "`)
}

func TestPastedCharacterExplainsError(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"  hba:\n    - host all all all\u00a0md5\n": `^f:10:5: postgres.hba: .*U\+00A0`,
		"\u00a0\u00a0port: 5433\n":                  `^f:9:1: .*U\+00A0`,
		"  port:\u00a05433\nzone: a\n":              `line 9 contains an invisible`,
		"  po\u200brt: 5433\n":                      `^f:9:3: .*U\+200B`,
	} {
		_, err := config.Load(config.Options{File: "f", Text: []byte(minimal + text)})
		require.Error(t, err, text)
		require.Regexp(t, want, err.Error())
	}
}

func TestPastedPasswordIsNotRevealed(t *testing.T) {
	t.Parallel()
	warnings := load(t, strings.Replace(minimal, "hunter2", "hunter–2", 1)).Warnings()
	require.Len(t, warnings, 1)
	require.NotContains(t, warnings[0].Sentence, "U+")
}

func TestPastedRecord(t *testing.T) {
	t.Parallel()
	var empty *config.Record
	edited, err := empty.With([]config.Edit{{Key: "postgres.hba", Text: "host all all all\u00a0md5"}})
	require.NoError(t, err)
	_, err = load(t, minimal).WithRecord(edited)
	require.ErrorContains(t, err, "U+00A0")
}

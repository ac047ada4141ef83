package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

// savedForms are the ways in which editors and people change a file without changing its meaning.
var savedForms = map[string]func(string) string{
	"unchanged":        func(text string) string { return text },
	"CRLF":             strings.NewReplacer("\n", "\r\n").Replace,
	"CR":               strings.NewReplacer("\n", "\r").Replace,
	"byte order mark":  func(text string) string { return "\ufeff" + text },
	"no final newline": func(text string) string { return strings.TrimSuffix(text, "\n") },
	"document markers": func(text string) string { return "# orders\n---\n" + text + "...\n" },
	"tab after colon":  strings.NewReplacer(": ", ":\t").Replace,
	"wider indentation": func(text string) string {
		return strings.NewReplacer("\n      ", "\n            ", "\n    ", "\n        ", "\n  ", "\n    ").Replace(text)
	},
}

// TestScalarsInEverySavedForm verifies each YAML spelling of a value in every pair of saved forms.
func TestScalarsInEverySavedForm(t *testing.T) {
	t.Parallel()
	for spelling, want := range map[string]string{
		"a b":                     "a b",
		"a\tb\t\tc":               "a\tb\t\tc",
		"a,\tb\t# comment":        "a,\tb",
		"a  \t":                   "a",
		"'a\t''b'":                "a\t'b",
		"\"a\tb\\tc\"":            "a\tb\tc",
		"a &&\n      b":           "a && b",
		"'a &&\n      b'":         "a && b",
		"\"a &&  \n      b\"":     "a && b",
		"\"a\\\n      b\"":        "ab",
		">-\n      a\tb\n      c": "a\tb c",
		"|-\n      a\n      b":    "a\nb",
		"'null'":                  "null",
		"010":                     "010",
		"1e3":                     "1e3",
		"0x10":                    "0x10",
		"1_000":                   "1_000",
		"2024-01-02":              "2024-01-02",
		`p@ss:w/o$r\d!*&%`:        `p@ss:w/o$r\d!*&%`,
		"off":                     "off",
		"é#ü":                     "é#ü",
	} {
		text := "postgres:\n  parameters:\n    app.first: " + spelling + "\n    app.next: x\n"
		for first, before := range savedForms {
			for second, after := range savedForms {
				if first >= second {
					continue
				}
				saved := after(before(text))
				if strings.Contains(saved, "\n\ufeff") || strings.Contains(saved, "\r\r") {
					continue // no editor writes these
				}
				r, err := config.ParseRecord("saved", []byte(saved))
				require.NoError(t, err, "%q", saved)
				require.JSONEq(t, fmt.Sprintf(`{"app.first": %q, "app.next": "x"}`, want), string(r.Values()["postgres.parameters"]), "%q", saved)
				require.Empty(t, config.Changes(r, parseRecord(t, r.YAML())), "%q", saved)
			}
		}
	}
}

// TestUnquotedPunctuation verifies forms that are valid in YAML 1.2, but that older parsers reject.
func TestUnquotedPunctuation(t *testing.T) {
	t.Parallel()
	cfg := load(t, minimal+"  listen: [::1, 127.0.0.1]\n  connect_address: 127.0.0.1\n  parameters: {app.port: :8008, app.text: 'a\tb,\tc'}\n  hba:\n    -\tlocal\tall\tall\tpeer\n")
	require.Equal(t, []string{"::1", "127.0.0.1"}, cfg.Postgres.Listen)
	require.Equal(t, map[string]string{"app.port": ":8008", "app.text": "a\tb,\tc"}, cfg.Postgres.Parameters)
	require.Equal(t, []string{"local\tall\tall\tpeer"}, cfg.Postgres.HBA)
}

// TestAmbiguousTextIsRejected covers text that YAML reads differently than its author intended. The
// error must name the place and the remedy, and must not reveal a password.
func TestAmbiguousTextIsRejected(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"api: {password:secret}":       `^f:9:7: api: .*space after a colon`,
		"  listen: [fd00::]":           `^f:9:12: postgres.listen: .*put quotes`,
		"api:\n  password: *secret":    `^f:10:13: .*put quotes`,
		"api:\n  password: &secret":    `^f:10:13: api.password: .*put quotes`,
		"api:\n  password: !secret":    `^f:10:13: api.password: .*put quotes`,
		"api:\n  password: @secret":    `^f:10:13: .*put quotes`,
		"api:\n  password: 'secret'#a": `^f:10:21: .*comment`,
		"api:\n  password: #secret":    `^f:10:3: api.password: has no value`,
		"api:\n  password: !":          `^f:10:3: api.password: has no value`,
		"api:\n  password: ~":          `^f:10:3: api.password: has no value`,
		"api:\n  <<: {username: a}":    `^f:10:3: api: .*merge keys`,
		"# a\u2028strict: false":       `^f:9:4: .*U\+2028`,
		"zone: 'a\u0085b'":             `^f:9:9: .*U\+0085`,
		"# café\xa0":                   `^f:9:7: .*UTF-8`,
		"  port = 5433\nzone: a":       `^f:\d+:\d+: .*line 9; .*KEY: VALUE`,
	} {
		_, err := config.Load(config.Options{File: "f", Text: []byte(minimal + text + "\n")})
		require.Error(t, err, text)
		require.Regexp(t, want, err.Error())
		require.NotContains(t, err.Error(), "secret")
	}
}

// BenchmarkEdit performs the work of edit-config with a file, with flags and with a JSON patch. The
// time per parameter should not grow with the number of parameters.
func BenchmarkEdit(b *testing.B) {
	for _, count := range []int{1000, 3000, 9000} {
		var local, replacement, patch strings.Builder
		var edits []config.Edit
		for i := range count {
			fmt.Fprintf(&local, "    local.p%d: x\n", i)
			fmt.Fprintf(&replacement, "    app.p%d: x\n", i)
			fmt.Fprintf(&patch, `"app.q%d": "y", `, i)
			edits = append(edits, config.Edit{Key: fmt.Sprint("postgres.parameters.app.p", i), Text: "z"})
		}
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			for b.Loop() {
				cfg, err := config.Load(config.Options{File: "local", Text: []byte(minimal + "  parameters:\n" + local.String())})
				require.NoError(b, err)
				before, err := config.ParseRecord("replacement", []byte("postgres:\n  parameters:\n"+replacement.String()))
				require.NoError(b, err)
				after, err := before.With(edits)
				require.NoError(b, err)
				after, err = after.Merge("patch", []byte(`{"postgres.parameters": {`+patch.String()+`"app.last": null}}`))
				require.NoError(b, err)
				_, err = cfg.WithRecord(after)
				require.NoError(b, err)
				require.Len(b, config.Changes(before, after), 2*count)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*count), "ns/parameter")
		})
	}
}

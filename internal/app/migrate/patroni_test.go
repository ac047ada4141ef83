package migrate

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/test/prove"
)

var update = flag.Bool("update", false, "update the golden files")

// hostSpecific matches the defaults that depend on the host's disk and kernel.
var hostSpecific = regexp.MustCompile(`(max_slot_wal_keep_size|recovery_init_sync_method) from [^,]*, `)

// samples returns the Patroni files in testdata by name.
func samples(tb testing.TB) map[string][]byte {
	tb.Helper()
	names, err := filepath.Glob("testdata/*.patroni.yml")
	require.NoError(tb, err)
	require.NotEmpty(tb, names)
	files := map[string][]byte{}
	for _, name := range names {
		files[name], err = os.ReadFile(name)
		require.NoError(tb, err)
	}
	return files
}

// newSite returns a host that has only the given files.
func newSite(tb testing.TB, files map[string]string) Site {
	tb.Helper()
	site := Site{File: "/etc/patroni/config.yml", Root: tb.TempDir()}
	for name, text := range files {
		path := filepath.Join(site.Root, name)
		require.NoError(tb, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(tb, os.WriteFile(path, []byte(text), 0o600))
	}
	return site
}

func convert(t *testing.T, text string, site Site) Result {
	t.Helper()
	result, err := FromPatroni([][]byte{[]byte(text)}, site)
	require.NoError(t, err)
	return result
}

func mentions(result Result, name string) bool {
	return slices.ContainsFunc(result.Notes, func(n Note) bool { return slices.Contains(n.Keys, name) })
}

// TestFromPatroni compares the converted configurations and their notes with golden files, and
// verifies that they load.
func TestFromPatroni(t *testing.T) {
	t.Parallel()
	site := newSite(t, nil)
	for name, data := range samples(t) {
		result := convert(t, string(data), site)
		var notes strings.Builder
		for _, note := range result.Notes {
			notes.WriteString("# " + strings.ReplaceAll(note.String(), site.Root, "") + "\n")
		}
		require.NotContains(t, notes.String(), "secret", "notes must not contain passwords")
		got := result.YAML() + "\n" + hostSpecific.ReplaceAllString(notes.String(), "")
		expected := strings.TrimSuffix(name, ".patroni.yml") + ".pghad.yaml"
		if *update {
			require.NoError(t, os.WriteFile(expected, []byte(got), 0o644))
		}
		want, err := os.ReadFile(expected)
		require.NoError(t, err)
		require.Equal(t, string(want), got)
		require.NotNil(t, requireRoundTrip(t, result), got)
	}
}

// requireRoundTrip verifies that pghad reads the converted values back unchanged, or else that a
// note reports why it rejects them. In that case it returns nil.
func requireRoundTrip(t *testing.T, result Result) *config.Config {
	t.Helper()
	cfg, err := config.Load(config.Options{File: "converted", Text: []byte(result.YAML())})
	if err != nil {
		require.True(t, mentions(result, mustEdit), err)
		return nil
	}
	parameters, _ := result.Keys[parametersKey].(map[string]string)
	require.True(t, maps.Equal(parameters, cfg.Postgres.Parameters), "%q became %q", parameters, cfg.Postgres.Parameters)
	hba, _ := result.Keys["postgres.hba"].([]string)
	require.True(t, slices.Equal(hba, cfg.Postgres.HBA), "%q became %q", hba, cfg.Postgres.HBA)
	require.Equal(t, result.Keys["postgres.replication.password"], cfg.Postgres.Replication.Password.Reveal())
	return cfg
}

// assign sets the value at a position, and replaces anything that is in the way with a section.
func assign(doc document, keys []string, value any) {
	for _, key := range keys[:len(keys)-1] {
		if _, isMap := doc[key].(document); !isMap {
			doc[key] = document{}
		}
		doc, _ = doc[key].(document)
	}
	doc[keys[len(keys)-1]] = value
}

// TestNothingIsSilent verifies that every value in a configuration either is named in a note or
// determines the result. It does not rely on the converter's bookkeeping: a value counts as
// converted only if changing it changes the result. It checks the samples as they are, and then with
// random keys and values of all types at random positions.
func TestNothingIsSilent(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	site := newSite(t, nil)
	run := func(doc document) (Result, error) {
		data, err := json.Marshal(doc)
		require.NoError(t, err)
		return FromPatroni([][]byte{data}, site)
	}
	check := func(doc document, keys []string, value any) {
		result, err := run(doc)
		if err != nil || value == nil || mentions(result, joinKeys(keys)) {
			return
		}
		for _, other := range []any{"other", 7, true, false, []any{"other"}} {
			assign(doc, keys, other)
			changed, err := run(doc)
			assign(doc, keys, value)
			if err != nil || changed.YAML() != result.YAML() {
				return
			}
		}
		t.Errorf("%s: %v is neither converted nor reported", joinKeys(keys), value)
	}
	files := samples(t)
	words := []string{"unknown", "a.b", "postgresql.listen", "with space", "@", "", "url", "port", "srv", "slots", "raft", "hba_file", "standby_cluster"}
	var sections [][]string
	for _, name := range sortedKeys(files) {
		doc, err := parseDocument(files[name])
		require.NoError(t, err)
		walk(doc, nil, func(keys []string, value any) {
			check(doc, keys, value)
			words, sections = append(words, keys[len(keys)-1]), append(sections, keys)
		})
	}
	values := []any{"text", "12kB", int64(0), int64(42), 1.5, true, false, []any{"a"}, []any{document{"a": "b"}}, []any{}, ""}
	random := rand.New(rand.NewPCG(1, 2))
	for range prove.Size(50, 1000) {
		doc, err := parseDocument(files[sortedKeys(files)[random.IntN(len(files))]])
		require.NoError(t, err)
		keys := slices.Clone(sections[random.IntN(len(sections))])
		if random.IntN(2) == 0 {
			keys = append(keys[:random.IntN(len(keys)+1)], words[random.IntN(len(words))])
		}
		value := values[random.IntN(len(values))]
		assign(doc, keys, value)
		check(doc, keys, value)
	}
}

const minimal = `scope: orders
name: a
etcd3: {hosts: "e1:2379,e2:2379"}
postgresql:
  data_dir: /data
  authentication: {replication: {username: rep, password: secret}}
`

// TestFilesOfTheNode verifies that the current dynamic configuration and the server's own files are
// converted or compared.
func TestFilesOfTheNode(t *testing.T) {
	t.Parallel()
	site := newSite(t, map[string]string{
		"/data/PG_VERSION": "17\n",
		"/data/patroni.dynamic.json": `{"pause": true, "synchronous_mode": "quorum", "new\ud83d\ude00": 1,
			"postgresql": {"parameters": {"max_connections": 300, "io_workers": 4, "work_mem": "8MB"}}}`,
		"/data/postgresql.conf": "include 'postgresql.base.conf'\ncluster_name = 'orders'\nmax_connections = '300'\nwork_mem = '8MB'\n" +
			"primary_conninfo = 'password=secret'\n",
		"/data/postgresql.base.conf": "logging_collector = on\narchive_mode = on\narchive_command = 'push %p'\nlc_messages = 'nb_NO'\n" +
			"max_slot_wal_keep_size = 50GB\nshared_buffers = 1GB\n",
		"/data/postgresql.auto.conf": "max_connections = '40'\nsynchronous_commit = 'off'\nwork_mem = '1MB'\n",
		"/data/pg_hba.conf":          "# TYPE\r\nlocal all all trust\r\nhost replication barman \\\n  all md5\ninclude_dir hba.d\n",
		"/data/pg_ident.conf":        "ops  alice  postgres # on call\n",
	})
	result := convert(t, minimal+"bootstrap: {dcs: {postgresql: {parameters: {max_connections: 100}}}}\n", site)
	cfg := requireRoundTrip(t, result)
	require.Equal(t, map[string]string{
		"max_connections": "300", "max_wal_senders": "10", "max_replication_slots": "10", "work_mem": "8MB",
		"logging_collector": "on", "max_slot_wal_keep_size": "50GB",
	}, cfg.Postgres.Parameters)
	require.Equal(t, "push %p", cfg.Postgres.Archive.Command)
	require.Equal(t, []string{"local all all trust", "host replication barman all md5", "include_dir /data/hba.d"}, cfg.Postgres.HBA)
	require.Equal(t, []string{"ops alice postgres"}, cfg.Postgres.Ident)
	require.Equal(t, "quorum", result.Keys["mode"])
	const parameters = dynamicFile + ":postgresql.parameters."
	for _, name := range []string{
		parameters + "max_connections", parameters + "io_workers", parameters + "work_mem", dynamicFile + `:"new😀"`,
		"parameter synchronous_commit", "parameter lc_messages", "parameter cluster_name", "pg_hba.conf", "postgres.hba", "bootstrap.dcs",
	} {
		require.True(t, mentions(result, name), "%s is missing from %q", name, result.Notes)
	}
	require.False(t, mentions(result, "parameter shared_buffers"))
	require.NotContains(t, fmt.Sprint(result.Notes), "secret")
}

// TestPrecedence verifies settings whose effect in Patroni depends on another setting. They are
// valid, so none of them may be reported as unrecognized.
func TestPrecedence(t *testing.T) {
	t.Parallel()
	site := newSite(t, nil)
	run := func(text string) *config.Config {
		result := convert(t, text, site)
		require.False(t, slices.ContainsFunc(result.Notes, func(n Note) bool { return n.Text == unrecognized }), "%s: %q", text, result.Notes)
		return requireRoundTrip(t, result)
	}
	for _, flag := range []string{"null", "false", "true"} {
		for _, priority := range []int{-1, 0, 1, 5} {
			text := fmt.Sprintf("tags: {nofailover: %s, nosync: %[1]s, failover_priority: %d, sync_priority: %[2]d}", flag, priority)
			tags := run(minimal + text).Tags
			excluded := flag == "true" || flag == "null" && priority <= 0
			require.Equal(t, excluded, tags.NoFailover || tags.FailoverPriority == 0, text)
			require.Equal(t, excluded, tags.NoSync, text)
			if !excluded {
				require.Equal(t, max(1, priority), tags.FailoverPriority, text)
			}
		}
	}
	nested := minimal + "  name: b\n  scope: other\n"
	require.Equal(t, "a", run(nested).Node)
	require.Equal(t, "b", run(strings.Replace(nested, "name: a\n", "", 1)).Node)
}

// TestReasonForIneffectiveParameter verifies that a parameter without effect gets one note, which
// blames ALTER SYSTEM only if postgresql.auto.conf sets the parameter.
func TestReasonForIneffectiveParameter(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, written, altered string
		isEffective            bool
		blamesAlterSystem      bool
	}{
		{name: "not applied by Patroni"},
		{name: "another parameter is altered", altered: "work_mem = '1MB'\n"},
		{name: "altered to the same value", written: "logging_collector = 'on'\n", altered: "logging_collector = 'on'\n", isEffective: true},
		{name: "altered", written: "logging_collector = 'on'\n", altered: "logging_collector = 'off'\n", blamesAlterSystem: true},
	} {
		site := newSite(t, map[string]string{
			"/data/PG_VERSION":           "17\n",
			"/data/postgresql.conf":      "cluster_name = 'orders'\n" + c.written,
			"/data/postgresql.auto.conf": c.altered,
		})
		result := convert(t, minimal+"  parameters: {logging_collector: 'on'}\n", site)
		notes := slices.DeleteFunc(result.Notes, func(n Note) bool {
			return !slices.Contains(n.Keys, "postgresql.parameters.logging_collector")
		})
		if c.isEffective {
			require.Empty(t, notes, c.name)
			continue
		}
		require.Len(t, notes, 1, c.name)
		require.Equal(t, c.blamesAlterSystem, strings.Contains(notes[0].Text, "ALTER SYSTEM"), c.name)
	}
}

func TestEnvironmentAndDirectory(t *testing.T) {
	t.Parallel()
	site := newSite(t, map[string]string{
		"/conf/1.yml": minimal + "tags: {zone: a, rack: r1}", "/conf/2.yaml": "tags: {zone: b, rack: null}", "/conf/3.yml.bak": "tags: {zone: c}",
	})
	site.Env = []string{"PATRONI_NAME=b", "PATRONI_ETCD3_HOSTS='x:1','y:2'", "PATRONI_REPLICATION_PASSWORD=new", "PATRONI_UNKNOWN_THING=1", "HOME=/"}
	files, err := Read(filepath.Join(site.Root, "conf"))
	require.NoError(t, err)
	result, err := FromPatroni(files, site)
	require.NoError(t, err)
	cfg := requireRoundTrip(t, result)
	require.Equal(t, "b", cfg.Node)
	require.Equal(t, []string{"http://x:1", "http://y:2"}, cfg.DCS.Endpoints)
	require.Equal(t, "new", cfg.Postgres.Replication.Password.Reveal())
	require.Equal(t, map[string]string{"zone": "b"}, cfg.Tags.Free)
	require.True(t, mentions(result, "PATRONI_UNKNOWN_THING"))
}

func TestBadInput(t *testing.T) {
	t.Parallel()
	site := newSite(t, nil)
	for text, want := range map[string]string{
		"":                             "not a Patroni node configuration",
		"scope: [a":                    "invalid YAML: ",
		"a:\n\tb: c":                   "indent with spaces",
		"a: &a [*a]":                   "levels deep",
		"- a":                          "not a Patroni configuration",
		"scope: {a: b}\npostgresql: 5": "not a Patroni node configuration",
		minimal + "---\nname: b":       "second YAML document",
		minimal + "citus: {group: 0}":  "Citus clusters cannot be migrated",
	} {
		_, err := FromPatroni([][]byte{[]byte(text)}, site)
		require.ErrorContains(t, err, want, text)
	}
}

func TestPastedInput(t *testing.T) {
	t.Parallel()
	site := newSite(t, nil)
	const parameters = minimal + "  parameters:\n"
	for text, want := range map[string]string{
		parameters + "    archive_mode: on\n    archive_command: cp\u00a0%p /wal\n": `postgres.archive.command: .*U\+00A0`,
		parameters + "    shared_buffers = 256MB\n":                                 "postgresql.parameters: .*not converted",
		minimal + "  pg_hba:\n  - host all all all\u00a0md5\n":                      `postgres.hba: .*U\+00A0`,
	} {
		require.Regexp(t, want, fmt.Sprint(convert(t, text, site).Notes))
	}
}

// FuzzFromPatroni verifies that any input is either rejected or converted to a file that pghad
// reads back unchanged.
func FuzzFromPatroni(f *testing.F) {
	for _, data := range samples(f) {
		f.Add(data, "text")
	}
	for _, value := range []string{"", " a ", "null", "~", "1e3", "- a", "a: b", "a #b", "é\t\x7f", "\"'\\", "a\nb", "1:2", "a -", "\u2028"} {
		f.Add([]byte(minimal), value)
	}
	site := newSite(f, nil)
	f.Fuzz(func(t *testing.T, data []byte, value string) {
		extra, err := json.Marshal(document{"postgresql": document{"parameters": document{"fuzz.value": value}}})
		require.NoError(t, err)
		if result, err := FromPatroni([][]byte{data, extra}, site); err == nil {
			requireRoundTrip(t, result)
		}
	})
}

func TestOnlyExplicitValuesWeakenDurability(t *testing.T) {
	t.Parallel()
	for shared, want := range map[string][2]any{
		"":                               {nil, nil},
		"synchronous_mode: maybe":        {nil, nil},
		"synchronous_mode_strict: false": {nil, nil},
		"synchronous_mode: false":        {"async", nil},
		"synchronous_mode: true":         {"sync", nil},
		"synchronous_mode: quorum, synchronous_mode_strict: false": {"quorum", false},
	} {
		result := convert(t, "{scope: shop, name: a, postgresql: {data_dir: /data}, bootstrap: {dcs: {"+shared+"}}}", newSite(t, nil))
		require.Equal(t, want, [2]any{result.Keys["mode"], result.Keys["strict"]}, shared)
	}
}

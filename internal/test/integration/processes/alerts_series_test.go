package processes_test

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// This file evaluates the example alert rules against the series that TestRecordAlerts has scraped from
// real clusters. An episode lasts seconds, but most rules wait for minutes. Each episode is therefore
// evaluated with its last scrape repeated for as long as that state might last. An episode that must
// raise no alert is also evaluated as it happened, at every second, so that no scrape's timing matters.

const storedSeries = "testdata/alerts"

// scrape holds the values of series at one time. The value of a timestamp is relative to that time.
type scrape map[string]float64

// episode is a period in the life of a cluster, with the alerts that it must raise.
type episode struct {
	Name string `yaml:"name"`
	// Minutes is the time for which the last state lasts.
	Minutes int `yaml:"minutes"`
	// Fires lists the expected alerts. Without any, no alert may fire. Otherwise, no other critical one may.
	Fires []string `yaml:"fires,omitempty,flow"`
	// First and Last are the indexes of the episode's scrapes, which are a second apart.
	First int `yaml:"first"`
	Last  int `yaml:"last"`
}

// recording is the content of a file in storedSeries.
type recording struct {
	Episodes []episode `yaml:"episodes"`
	// Series holds the values by series, as words of the form VALUE*COUNT. The value _ means absent.
	Series map[string]string `yaml:"series"`
}

func newRecording(episodes []episode, scrapes []scrape) recording {
	r := recording{Episodes: episodes, Series: map[string]string{}}
	for _, series := range seriesIn(scrapes) {
		word := func(i int) string {
			if value, present := scrapes[i][series]; present {
				return strconv.FormatFloat(value, 'g', -1, 64)
			}
			return "_"
		}
		var runs []string
		for start, end := 0, 1; start < len(scrapes); end++ {
			if end == len(scrapes) || word(end) != word(start) {
				runs = append(runs, fmt.Sprint(word(start), "*", end-start))
				start = end
			}
		}
		r.Series[series] = strings.Join(runs, " ")
	}
	return r
}

func (r recording) scrapes(t *testing.T) (scrapes []scrape) {
	t.Helper()
	for range r.Episodes[len(r.Episodes)-1].Last + 1 {
		scrapes = append(scrapes, scrape{})
	}
	for series, runs := range r.Series {
		next := 0
		for run := range strings.FieldsSeq(runs) {
			word, repeats, _ := strings.Cut(run, "*")
			count, err := strconv.Atoi(repeats)
			require.NoError(t, err, series)
			if word != "_" {
				value, err := strconv.ParseFloat(word, 64)
				require.NoError(t, err, series)
				for _, s := range scrapes[next : next+count] {
					s[series] = value
				}
			}
			next += count
		}
	}
	return scrapes
}

func seriesIn(scrapes []scrape) []string {
	all := scrape{}
	for _, s := range scrapes {
		maps.Copy(all, s)
	}
	return slices.Sorted(maps.Keys(all))
}

func isTimestamp(series string) bool {
	return strings.HasPrefix(series, "patroni_dcs_last_seen") || strings.Contains(series, "_timestamp_seconds")
}

// rounded removes the noise from a value, so that most series have few changes.
func rounded(metric string, value float64) float64 {
	switch {
	case isTimestamp(metric):
		value -= math.Mod(value, 5)
	case strings.HasSuffix(metric, "_bytes"), strings.HasSuffix(metric, "_age"):
		value -= math.Mod(value, 1e6)
	}
	value, _ = strconv.ParseFloat(strconv.FormatFloat(value, 'g', 2, 64), 64) // It has just been formatted.
	return cmp.Or(value, 0)                                                   // not -0
}

// alertRules is the content of the example files with alert rules.
type alertRules struct {
	files           []string
	alerts, metrics []string
}

func readAlertRules(t *testing.T) (rules alertRules) {
	t.Helper()
	dir, err := filepath.Abs(monitoring)
	require.NoError(t, err)
	rules.files, err = filepath.Glob(filepath.Join(dir, "*alerts.yml"))
	require.NoError(t, err)
	metric := regexp.MustCompile(`\b(up|patroni_\w+|pghad_\w+)\b`)
	for _, path := range rules.files {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		var file struct {
			Groups []struct {
				Rules []struct{ Alert, Expr string }
			}
		}
		require.NoError(t, yaml.Unmarshal(text, &file))
		for _, group := range file.Groups {
			for _, rule := range group.Rules {
				rules.alerts = append(rules.alerts, rule.Alert)
				rules.metrics = append(rules.metrics, metric.FindAllString(rule.Expr, -1)...)
			}
		}
	}
	require.NotEmpty(t, rules.alerts)
	return rules
}

// checkOutcome returns an error unless the last of an episode's scrapes raises the expected alerts.
func (a alertRules) checkOutcome(t *testing.T, e episode, scrapes []scrape) error {
	t.Helper()
	const minute = 60
	lasting := slices.Repeat(scrapes[len(scrapes)-1:], e.Minutes)
	return a.evaluate(t, e, append(scrapes[:1:1], lasting...), minute)
}

// check is like checkOutcome, and also covers the course of an episode that must raise no alert.
func (a alertRules) check(t *testing.T, e episode, scrapes []scrape) error {
	t.Helper()
	if err := a.checkOutcome(t, e, scrapes); err != nil || len(e.Fires) > 0 {
		return err
	}
	return a.evaluate(t, e, scrapes, 1)
}

// evaluate runs promtool on scrapes that are the given number of seconds apart.
func (a alertRules) evaluate(t *testing.T, e episode, scrapes []scrape, seconds int) error {
	t.Helper()
	type object = map[string]any
	var input []object
	for _, series := range seriesIn(scrapes) {
		input = append(input, object{"series": series, "values": promtoolValues(series, scrapes, seconds)})
	}
	end := fmt.Sprint((len(scrapes)-1)*seconds, "s")
	expect := func(query string, samples ...object) object {
		return object{"expr": query, "eval_time": end, "exp_samples": samples}
	}
	checks := []object{expect(`max_over_time(ALERTS{alertstate="firing"}[1d])`)}
	if len(e.Fires) > 0 { // The episode may begin with the alerts of the previous fault.
		checks = []object{expect(`ALERTS{alertstate="firing",severity="critical",alertname!~"` + strings.Join(e.Fires, "|") + `"}`)}
	}
	for _, alert := range e.Fires {
		query := `group(max_over_time(ALERTS{alertstate="firing",alertname="` + alert + `"}[1d]))`
		checks = append(checks, expect(query, object{"labels": "{}", "value": 1}))
	}
	interval := fmt.Sprint(seconds, "s")
	text, err := yaml.Dump(object{
		"rule_files":          a.files,
		"evaluation_interval": interval,
		"tests":               []object{{"interval": interval, "input_series": input, "promql_expr_test": checks}},
	})
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "test.yml")
	require.NoError(t, os.WriteFile(path, text, 0o600))
	program := testbed.Need(t, "promtool", installPrometheus)
	if output, err := exec.CommandContext(t.Context(), program, "test", "rules", path).CombinedOutput(); err != nil {
		return fmt.Errorf("%s, with scrapes every %s: %w: %s", e.Name, interval, err, output)
	}
	return nil
}

func promtoolValues(series string, scrapes []scrape, seconds int) string {
	words := make([]string, len(scrapes))
	wasPresent := false
	for i, s := range scrapes {
		value, present := s[series]
		if isTimestamp(series) {
			value += float64(i * seconds)
		}
		switch {
		case present:
			words[i] = strconv.FormatFloat(value, 'f', -1, 64)
		case wasPresent:
			words[i] = "stale"
		default:
			words[i] = "_"
		}
		wasPresent = present
	}
	return strings.Join(words, " ")
}

// sampledEpisodes are those that `make test` evaluates. All of them take half a minute.
var sampledEpisodes = []string{"site switch", "restart of the agent", "lost primary", "lost cluster"}

// TestAlertsOnStoredSeries verifies that no alert fires for a healthy cluster or for planned work, and
// that every alert fires for its fault.
func TestAlertsOnStoredSeries(t *testing.T) {
	t.Parallel()
	testbed.SkipIfShort(t)
	const remedy = "run TestRecordAlerts with -store-series, after adding an episode if necessary"
	rules := readAlertRules(t)
	paths, err := filepath.Glob(filepath.Join(storedSeries, "*.yml"))
	require.NoError(t, err)
	var fired, metrics []string
	for _, path := range paths {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		var stored recording
		require.NoError(t, yaml.Unmarshal(text, &stored))
		for series := range stored.Series {
			metric, _, _ := strings.Cut(series, "{")
			metrics = append(metrics, metric)
		}
		scrapes := stored.scrapes(t)
		for _, e := range stored.Episodes {
			fired = append(fired, e.Fires...)
			if !prove.Exhaustive() && !slices.Contains(sampledEpisodes, e.Name) {
				continue
			}
			t.Run(filepath.Base(path)+"/"+e.Name, func(t *testing.T) {
				t.Parallel()
				require.NoError(t, rules.check(t, e, scrapes[e.First:e.Last+1]))
			})
		}
	}
	for _, alert := range rules.alerts {
		require.True(t, slices.Contains(fired, alert), "no episode raises %s; %s", alert, remedy)
	}
	for _, metric := range rules.metrics {
		require.True(t, slices.Contains(metrics, metric), "no episode has %s; %s", metric, remedy)
	}
}

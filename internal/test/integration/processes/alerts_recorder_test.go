package processes_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"
)

var storeSeries = flag.Bool("store-series", false, "make TestRecordAlerts replace the files in "+storedSeries)

const (
	// lastingMinutes exceeds the wait of every rule, except that for maintenance mode.
	lastingMinutes = 20
	// observation covers the slowest periodic check that a health warning depends on.
	observation = 70 * time.Second
	// aftermath is the time in which the counters reflect an action that has finished.
	aftermath = 3 * time.Second
)

// target is an endpoint for scrapes.
type target struct {
	job, instance, url string
	scope              string // replaces the cluster's name, which is the same for all clusters of a test
}

// recorder scrapes targets every second, and keeps the metrics that the alert rules use.
type recorder struct {
	t        *testing.T
	rules    alertRules
	client   *http.Client
	episodes []episode

	mu      sync.Mutex // protects the fields below
	targets map[string]target
	factors map[string]float64 // by metric; see magnify
	scrapes []scrape
}

// startRecorder starts to scrape a cluster's nodes, until the test ends.
func startRecorder(c *cluster) *recorder {
	t := c.t
	t.Helper()
	roots := x509.NewCertPool()
	if c.CAFile() != "" {
		ca, err := os.ReadFile(c.CAFile())
		require.NoError(t, err)
		require.True(t, roots.AppendCertsFromPEM(ca))
	}
	r := &recorder{
		t:       t,
		rules:   readAlertRules(t),
		client:  &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
		targets: map[string]target{},
		factors: map[string]float64{},
	}
	r.addCluster(c, c.Name())
	var scraper sync.WaitGroup
	scraper.Go(func() { r.run(t.Context()) })
	t.Cleanup(func() {
		scraper.Wait()
		if *storeSeries && !t.Failed() {
			r.store()
		}
	})
	return r
}

func (r *recorder) addCluster(c *cluster, scope string) {
	for _, node := range c.Names() {
		r.add(target{job: "pghad", instance: node, url: c.AgentURL(node), scope: scope})
	}
}

func (r *recorder) add(t target) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.targets[t.instance] = t
}

// magnify multiplies a metric from now on, for a threshold that a test cannot afford to reach.
func (r *recorder) magnify(metric string, factor float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.factors[metric] = factor
}

func (r *recorder) run(ctx context.Context) {
	start := time.Now()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for ctx.Err() == nil {
		r.mu.Lock()
		targets := slices.Collect(maps.Values(r.targets))
		factors := maps.Clone(r.factors)
		r.mu.Unlock()
		found := make([]scrape, len(targets))
		var requests sync.WaitGroup
		for i, t := range targets {
			requests.Go(func() { found[i] = r.scrape(ctx, t, factors) })
		}
		requests.Wait()
		all := scrape{}
		for _, s := range found {
			maps.Copy(all, s)
		}
		r.mu.Lock()
		for len(r.scrapes) <= int(time.Since(start).Seconds()) { // A slow scrape stands for several seconds.
			r.scrapes = append(r.scrapes, all)
		}
		r.mu.Unlock()
		<-ticker.C
	}
}

// scrape returns a target's series with the labels and the series "up" that Prometheus adds.
func (r *recorder) scrape(ctx context.Context, t target, factors map[string]float64) scrape {
	own := fmt.Sprintf("job=%q,instance=%q", t.job, t.instance)
	up := "up{" + own + "}"
	text, err := r.get(ctx, t.url+"/metrics")
	if err != nil {
		return scrape{up: 0}
	}
	found := scrape{up: 1}
	for line := range strings.Lines(text) {
		series, word, _ := strings.CutLast(strings.TrimSpace(line), " ")
		metric, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
		if !slices.Contains(r.rules.metrics, metric) {
			continue
		}
		value, err := strconv.ParseFloat(word, 64)
		if err != nil {
			r.t.Errorf("invalid sample %q", line)
		}
		if isTimestamp(metric) {
			value -= float64(time.Now().Unix())
		}
		if factor, magnified := factors[metric]; magnified {
			value *= factor
		}
		labels = strings.Replace(labels, `scope="demo"`, fmt.Sprintf("scope=%q", t.scope), 1)
		found[metric+"{"+strings.TrimSuffix(own+","+labels, ",")+"}"] = rounded(metric, value)
	}
	return found
}

func (r *recorder) get(ctx context.Context, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := r.client.Do(request)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = errors.New(response.Status)
	}
	return string(text), errors.Join(err, response.Body.Close())
}

// next waits for a scrape that starts after the call, and returns all scrapes up to that one.
func (r *recorder) next() []scrape {
	r.t.Helper()
	current := func() []scrape {
		r.mu.Lock()
		defer r.mu.Unlock()
		return slices.Clip(r.scrapes)
	}
	for range 2 {
		before := len(current())
		require.Eventually(r.t, func() bool { return len(current()) > before }, waitTimeout, 50*time.Millisecond)
	}
	return current()
}

// play records an episode. It lasts from the previous one until the state would raise the expected alerts.
func (r *recorder) play(e episode, action func()) {
	r.t.Helper()
	if len(r.episodes) == 0 {
		e.First = len(r.next()) - 1
	} else {
		e.First = r.episodes[len(r.episodes)-1].Last
	}
	action()
	time.Sleep(aftermath)
	var (
		scrapes []scrape
		checked scrape
		err     error
	)
	for deadline := time.Now().Add(waitTimeout + observation/2); ; {
		scrapes = r.next()
		if last := scrapes[len(scrapes)-1]; !maps.Equal(last, checked) {
			checked = last
			err = r.rules.checkOutcome(r.t, e, scrapes[e.First:])
		}
		if err == nil {
			break
		}
		require.True(r.t, time.Now().Before(deadline), "%v", err)
	}
	e.Last = len(scrapes) - 1
	require.NoError(r.t, r.rules.check(r.t, e, scrapes[e.First:]))
	r.episodes = append(r.episodes, e)
	r.t.Logf("%s: %d s", e.Name, e.Last-e.First)
}

// quiet records an action that must raise no alert.
func (r *recorder) quiet(name string, action func()) {
	r.t.Helper()
	r.play(episode{Name: name, Minutes: lastingMinutes}, action)
}

// healthy records a cluster until all of its periodic checks have run.
func (r *recorder) healthy(name string) {
	r.t.Helper()
	r.quiet(name, func() { time.Sleep(observation) })
}

// fault records an action that must raise the given alerts.
func (r *recorder) fault(name string, action func(), fires ...string) {
	r.t.Helper()
	r.play(episode{Name: name, Minutes: lastingMinutes, Fires: fires}, action)
}

func (r *recorder) store() {
	last := r.episodes[len(r.episodes)-1].Last
	text, err := yaml.Dump(newRecording(r.episodes, r.scrapes[:last+1]), yaml.WithLineWidth(-1))
	require.NoError(r.t, err)
	const header = "# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.\n"
	require.NoError(r.t, os.MkdirAll(storedSeries, 0o755))
	require.NoError(r.t, os.WriteFile(filepath.Join(storedSeries, filepath.Base(r.t.Name())+".yml"), append([]byte(header), text...), 0o644))
}

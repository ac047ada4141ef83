package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/test/routes"
)

// publish writes the report and the raw results to dir, and updates the table of the README in the
// parent directory. If dir is empty, it prints the report instead.
func publish(r *results, dir string, stdout io.Writer) error {
	if dir == "" {
		_, err := io.WriteString(stdout, page(r))
		return err
	}
	raw, err := json.MarshalIndent(r, "", " ")
	if err == nil {
		err = os.MkdirAll(dir, 0o755) //nolint:gosec // the results are not secret
	}
	if err == nil {
		err = errors.Join(replaceFile(filepath.Join(dir, "benchmarks.json"), string(raw)+"\n"), replaceFile(filepath.Join(dir, "benchmarks.md"), page(r)))
	}
	if err != nil {
		return err
	}
	path := filepath.Join(dir, "..", "README.md")
	readme, err := os.ReadFile(path) //nolint:gosec // the user chooses the directory
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if updated := withHeadlines(string(readme), r); err == nil && updated != string(readme) {
		err = replaceFile(path, updated)
	}
	return err
}

// replaceFile replaces a file in one step, so that an interruption cannot truncate it.
func replaceFile(path, text string) error {
	if err := os.WriteFile(path+".new", []byte(text), 0o644); err != nil { //nolint:gosec // the results are not secret
		return err
	}
	return os.Rename(path+".new", path)
}

// The markers around the generated table in the README.
const (
	openMarker  = "<!-- benchmarks -->"
	closeMarker = "<!-- /benchmarks -->"
)

// withHeadlines replaces the text between the README's markers. It returns a README without the
// markers unchanged.
func withHeadlines(readme string, r *results) string {
	before, rest, _ := strings.Cut(readme, openMarker)
	_, after, found := strings.Cut(rest, closeMarker)
	if !found {
		return readme
	}
	return before + openMarker + "\n\n" + headlines(r) + closeMarker + after
}

// headlines returns the README's table and its caption.
func headlines(r *results) string {
	var text report
	var rows [][]string
	var runs []int
	for _, row := range []struct{ product, system, client, route string }{
		{ours, "pghad", "Any driver, through `pghad proxy`", routes.Proxy},
		{ours, "pghad", "Go with `pgxha`", routes.GoPool},
		{ours, "pghad", "PgBouncer, driven by pghad", routes.PgBouncer},
		{ours, "pghad", "HAProxy", routes.HAProxy},
		{productPatroni, "patroni", "HAProxy", routes.HAProxy},
	} {
		cells := []string{row.product, row.client}
		for _, scenario := range []string{hostScenario, switchoverScenario} {
			values, cell := seriesOf(r.counts(row.system, scenario, row.route), routeOutage), notMeasured
			if len(values) > 0 {
				cell = fmt.Sprintf("%.1f s", values.median())
			}
			cells, runs = append(cells, cell), append(runs, len(values))
		}
		rows = append(rows, cells)
	}
	text.table([]string{"System", "Route", "Primary's host dies", "Switchover"}, rows)
	source := "one run of the benchmark, on one machine"
	if parts := slices.DeleteFunc(slices.Clone(r.Parts), func(p *part) bool { return !p.hasHeadlines() }); len(parts) != 1 {
		source = "[separate runs](docs/benchmarks.md#measurements) of the benchmark"
	}
	text.paragraphf("Each value is the median time without a commit in at least %d events, for %d pgx clients and three nodes with "+
		"synchronous replication and the default timing. The figures come from %s. [Benchmarks](docs/benchmarks.md) has the method, "+
		"other drivers and a large database.", slices.Min(runs), routes.Clients, source)
	r.writeWorstHeadlines(&text)
	return text.String()
}

// hasHeadlines reports whether the README's table uses a run of this invocation.
func (p *part) hasHeadlines() bool {
	return p.Section == sectionRoutes && slices.ContainsFunc(p.Runs, func(m measured) bool {
		return slices.Contains([]string{"pghad", "patroni"}, m.System) && slices.Contains([]string{hostScenario, switchoverScenario}, m.Scenario)
	})
}

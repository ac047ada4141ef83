package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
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
	const direct = "Reconnects at once"
	var text report
	var rows [][]string
	fewest := map[string]int{}
	for _, row := range []struct{ product, system, client, route, section string }{
		{ours, "pghad", direct, "", sectionDowntime},
		{ours, "pghad", "Go with `pgxha`", routes.GoPool, sectionDowntime},
		{ours, "pghad", "PgBouncer, driven by pghad", routes.PgBouncer, sectionDowntime},
		{ours, "pghad", "URL from `pghad dsn`", routes.DSN, sectionDowntime},
		{productPatroni, "patroni", direct, "", sectionDowntime},
		{productPatroni, "patroni", "HAProxy", routes.HAProxy, sectionDowntime},
		{ours, "pghad", direct, "", sectionLarge},
		{productPatroni, "patroni", direct, "", sectionLarge},
	} {
		cells := []string{"Small", row.product, row.client}
		if row.section == sectionLarge {
			cells[0] = "Large"
		}
		for _, scenario := range []string{hostScenario, switchoverScenario} {
			values := seriesOf(r.runs(row.section, row.system, scenario), outage)
			if row.route != "" {
				values = seriesOf(r.counts(row.system, scenario, row.route), routeOutage)
			}
			if len(values) == 0 {
				cells = append(cells, notMeasured)
				continue
			}
			if n := fewest[row.product]; n == 0 || len(values) < n {
				fewest[row.product] = len(values)
			}
			cells = append(cells, fmt.Sprintf("%.1f s", values.median()))
		}
		rows = append(rows, cells)
	}
	text.table([]string{"Database", "System", "Client", "Primary's host dies", "Switchover"}, rows)
	text.paragraphf("Each value is the median time without a commit, over at least %d runs for pghad and %d for Patroni, with three "+
		"nodes on one machine, synchronous replication and the default timing. The large database has %d MiB, a third of it in dirty buffers. "+
		"The figures describe Go clients that use pgx, and "+
		"the first of them to commit again. A single client with a direct connection [waits longer](docs/benchmarks.md#drivers). [Benchmarks](docs/benchmarks.md) has the method and all results.",
		fewest[ours], fewest[productPatroni], cmp.Or(r.largeSize(), fullSize))
	return text.String()
}

package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// report builds a Markdown text. Each block ends with an empty line.
type report struct{ strings.Builder }

// width is the column at which paragraphs wrap.
const width = 120

func (r *report) heading(line string) { r.WriteString(line + "\n\n") }

// paragraphf formats a text and wraps it, regardless of its own line breaks.
func (r *report) paragraphf(format string, args ...any) {
	column := 0
	for word := range strings.FieldsSeq(fmt.Sprintf(format, args...)) {
		length := utf8.RuneCountInString(word)
		switch {
		case column+1+length > width:
			r.WriteString("\n")
			column = 0
		case column > 0:
			r.WriteString(" ")
			column++
		}
		r.WriteString(word)
		column += length
	}
	r.WriteString("\n\n")
}

// table writes a table, unless it has no rows.
func (r *report) table(head []string, rows [][]string) {
	if len(rows) == 0 {
		return
	}
	fmt.Fprintf(&r.Builder, "| %s |\n|%s\n", strings.Join(head, " | "), strings.Repeat("---|", len(head)))
	for _, row := range rows {
		fmt.Fprintf(&r.Builder, "| %s |\n", strings.Join(row, " | "))
	}
	r.WriteString("\n")
}

// notMeasured is the cell of a figure without runs.
const notMeasured = "–"

// cell formats the median, the range and the number of runs.
func (s series) cell(format func(float64) string) string {
	if len(s) == 0 {
		return notMeasured
	}
	return fmt.Sprintf("**%s** (%s–%s, %d)", format(s.median()), format(slices.Min(s)), format(slices.Max(s)), len(s))
}

// seconds formats a time with two decimals, or as "0" if there was no downtime.
func seconds(value float64) string {
	if value == 0 {
		return "0"
	}
	return fmt.Sprintf("%.2f", value)
}

// duration formats a setting of the benchmark for a sentence.
func duration(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return fmt.Sprintf("%g s", d.Seconds())
}

// number formats a count, or a median of counts.
func number(n float64) string { return strconv.FormatFloat(n, 'f', -1, 64) }

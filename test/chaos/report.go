package main

import (
	_ "embed"
	"fmt"
	"html/template"
	"maps"
	"math"
	"os"
	"slices"
)

//go:embed report.html
var reportText string

var reportTemplate = template.Must(template.New("report").Funcs(template.FuncMap{
	"percent": func(share float64) string { return fmt.Sprintf("%.1f %%", 100*share) },
	"legend": func() [][2]string {
		return [][2]string{
			{statePrimary, "primary"},
			{stateStreaming, "standby, streaming"},
			{stateWaiting, "standby, not streaming"},
			{stateUnresponsive, "not responding"},
			{"served", "available to clients"},
			{"outage", "outage"},
			{"fault", "fault"},
			{"office", "start of a term"},
			{"healed", "all faults repaired"},
		}
	},
	"number": func(f float64) string { return fmt.Sprintf("%.1f", f) },
}).Parse(reportText))

// Dimensions of the chart, in SVG units.
const (
	pageWidth   = 1240.0
	gutter      = 64.0 // width of the lane names
	laneHeight  = 18.0
	laneGap     = 5.0
	labelHeight = 15.0
	letterWidth = 6.1  // upper estimate for one character of a label
	stripTime   = 60.0 // seconds per strip
)

// shape is a rectangle or a text element, with an optional tooltip.
type shape struct {
	X, Y, W, H float64
	Class      string
	Text       string
	Title      string
}

// strip is a chart of one time range of the run.
type strip struct {
	Width, Height float64
	Heading       string
	Shapes        []shape
	Texts         []shape

	from, to float64
	y        float64 // top of the next lane
}

// writeReport writes the report as a self-contained HTML file.
func (r result) writeReport(path string) error {
	file, err := os.Create(path) //nolint:gosec // the user's output directory
	if err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	defer file.Close() //nolint:errcheck // the data is already written
	families := slices.SortedFunc(maps.Keys(r.Injections), func(a, b string) int {
		if r.Outages[a].Max != r.Outages[b].Max {
			return int(math.Copysign(1, r.Outages[b].Max-r.Outages[a].Max))
		}
		return slices.Compare([]rune(a), []rune(b))
	})
	err = reportTemplate.Execute(file, map[string]any{"R": r, "Strips": r.timeline.strips(), "Families": families, "Faults": r.timeline.Faults, "Unexplained": r.Outages["none"]})
	if err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}

// strips returns an overview of the whole run, followed by one strip per minute. A short run gets a
// single strip.
func (t timeline) strips() []*strip {
	var all []*strip
	if t.End > stripTime*5/4 {
		whole := t.strip(0, t.End, false)
		whole.Heading = "Overview"
		all = append(all, whole)
	}
	length := min(t.End, stripTime)
	if len(all) == 0 {
		length = t.End
	}
	for from := 0.0; from < t.End; from += length {
		one := t.strip(from, from+length, true)
		one.Heading = fmt.Sprintf("%s to %s", clock(from), clock(min(from+length, t.End)))
		all = append(all, one)
	}
	return all
}

func clock(s float64) string { return fmt.Sprintf("%d:%02d", int(s)/60, int(s)%60) }

// strip draws a time range of the run. If names is false, terms and faults are not labeled.
func (t timeline) strip(from, to float64, names bool) *strip {
	s := &strip{Width: pageWidth, from: from, to: to}
	s.axis()
	if names {
		s.labeled("terms", t.TermStarts, false)
	}
	top := s.y
	for _, node := range t.Nodes {
		s.lane(node.Name, node.Marks, "silent-all")
	}
	bottom := s.y - laneGap
	served := mark{To: t.End, Kind: "served"}
	s.lane("writes", append([]mark{served}, t.Writes...), "silent-all")
	s.lane("reads", append([]mark{served}, t.Reads...), "silent-all")
	for _, o := range t.TermStarts {
		if s.shows(o) {
			s.Shapes = append(s.Shapes, shape{X: s.x(o.From) - 1, Y: top, W: 2, H: bottom - top, Class: "office", Title: o.Title})
		}
	}
	if names {
		s.labeled("faults", t.Faults, true)
	} else {
		s.lane("faults", t.Faults, "")
	}
	if t.Healed > from && t.Healed < to {
		s.Shapes = append(s.Shapes, shape{X: s.x(t.Healed), Y: labelHeight + 2, W: 1, H: s.y - labelHeight - 2, Class: "healed", Title: "all faults repaired"})
	}
	s.Height = s.y + 2
	return s
}

func (s *strip) x(at float64) float64 {
	return gutter + (min(max(at, s.from), s.to)-s.from)/(s.to-s.from)*(s.Width-gutter-2)
}

func (s *strip) shows(m mark) bool { return m.To >= s.from && m.From < s.to }

// axis draws the time axis with at most about 14 ticks.
func (s *strip) axis() {
	step := 5.0
	for (s.to-s.from)/step > 14 {
		step *= 2
		if step == 40 { // use whole minutes: 20, 60, 120
			step = 60
		}
	}
	for at := math.Ceil(s.from/step) * step; at < s.to; at += step {
		s.Shapes = append(s.Shapes, shape{X: s.x(at), Y: labelHeight, W: 1, H: 4, Class: "tick"})
		if text := clock(at); s.x(at)+2+float64(len(text))*letterWidth < s.Width {
			s.Texts = append(s.Texts, shape{X: s.x(at) + 2, Y: labelHeight - 3, Class: "time", Text: text})
		}
	}
	s.y = labelHeight + laneGap
}

func (s *strip) name(name string) {
	s.Texts = append(s.Texts, shape{X: 0, Y: s.y + laneHeight - 5, Class: "name", Text: name})
}

// lane draws marks on a single bar. Outage labels are shown where they fit inside the mark.
func (s *strip) lane(name string, marks []mark, ground string) {
	s.name(name)
	if ground != "" {
		s.Shapes = append(s.Shapes, shape{X: gutter, Y: s.y, W: s.Width - gutter - 2, H: laneHeight, Class: ground})
	}
	for _, m := range marks {
		if !s.shows(m) {
			continue
		}
		x := s.x(m.From)
		width := max(s.x(m.To)-x, 1.5)
		s.Shapes = append(s.Shapes, shape{X: x, Y: s.y, W: width, H: laneHeight, Class: m.Kind, Title: m.Title})
		if m.Kind == "outage" && float64(len(m.Label))*letterWidth+4 < width {
			s.Texts = append(s.Texts, shape{X: x + 3, Y: s.y + laneHeight - 5, Class: "inside", Text: m.Label})
		}
	}
	s.y += laneHeight + laneGap
}

// labeled draws marks with their labels, using as many rows as needed to avoid overlaps.
func (s *strip) labeled(name string, marks []mark, bars bool) {
	s.name(name)
	var ends []float64 // right edge of each row
	for _, m := range marks {
		if !s.shows(m) {
			continue
		}
		x, wide := s.x(m.From), float64(len([]rune(m.Label)))*letterWidth+8
		left := min(x, s.Width-wide) // shift a label left if it would cross the edge
		row := slices.IndexFunc(ends, func(end float64) bool { return end <= left })
		if row < 0 {
			row, ends = len(ends), append(ends, 0)
		}
		width := 0.0
		if bars {
			width = max(s.x(m.To)-x, 3)
		}
		ends[row] = max(left+wide, x+width) + 4
		y := s.y + float64(row)*labelHeight
		if bars {
			s.Shapes = append(s.Shapes, shape{X: x, Y: y + 1, W: width, H: labelHeight - 2, Class: m.Kind, Title: m.Title})
		}
		s.Texts = append(s.Texts, shape{X: left + 3, Y: y + labelHeight - 4, Class: "label", Text: m.Label, Title: m.Title})
	}
	s.y += float64(max(len(ends), 1))*labelHeight + laneGap
}

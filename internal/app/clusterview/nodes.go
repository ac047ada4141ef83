package clusterview

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
)

// column is a column of the node table. It is omitted if it is empty for all nodes.
type column struct {
	title string
	cells []string // one per node; "" if empty
	// noteLabel, if set, allows the column's values to be shown as notes below the table when the
	// table is too wide.
	noteLabel string
}

// writeNodes writes the node table, followed by notes that are too long for a table cell.
func writeNodes(text *strings.Builder, v View) {
	columns := nodeColumns(v)
	notes := make([][]string, len(v.Nodes))
	for i := range v.Nodes {
		notes[i] = v.notes(&v.Nodes[i])
	}
	for i := len(columns) - 1; i > 0 && tableWidth(columns) > lineWidth; i-- {
		wide := columns[i]
		if wide.noteLabel == "" {
			continue
		}
		columns = slices.Delete(columns, i, i+1)
		for k, cell := range wide.cells {
			if cell != "" {
				notes[k] = append([]string{wide.noteLabel + " " + cell}, notes[k]...)
			}
		}
	}
	var table bytes.Buffer
	tw := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for row := -1; row < len(v.Nodes); row++ {
		cells := make([]string, len(columns))
		for i, c := range columns {
			cells[i] = c.title
			if row >= 0 {
				cells[i] = cmp.Or(c.cells[row], "-")
			}
		}
		fmt.Fprintln(tw, strings.Join(cells, "\t"))
	}
	_ = tw.Flush() // writing to a buffer cannot fail
	for line := range strings.Lines(table.String()) {
		text.WriteString(strings.TrimRight(line, " \n") + "\n")
	}
	first := true
	for i, info := range notes {
		for _, note := range info {
			if first {
				text.WriteByte('\n')
				first = false
			}
			writeLine(text, v.Nodes[i].Name+": ", v.shorten(note))
		}
	}
}

// tableWidth returns the width of the table in characters.
func tableWidth(columns []column) int {
	width := -2
	for _, c := range columns {
		most := len(c.title)
		for _, cell := range c.cells {
			most = max(most, len(cell))
		}
		width += most + 2
	}
	return width
}

// nodeColumns returns the columns that have a value for at least one node.
func nodeColumns(v View) []column {
	var columns []column
	add := func(title, noteLabel string, cell func(*view.Node) string) {
		c := column{title: title, noteLabel: noteLabel, cells: make([]string, len(v.Nodes))}
		for i := range v.Nodes {
			c.cells[i] = cell(&v.Nodes[i])
		}
		if slices.ContainsFunc(c.cells, func(text string) bool { return text != "" }) {
			columns = append(columns, c)
		}
	}
	add("NODE", "", func(n *view.Node) string { return n.Name })
	add("HOST", "host", func(n *view.Node) string { return strings.TrimSuffix(n.Host, v.defaultPortSuffix()) })
	add("ZONE", "zone", func(n *view.Node) string { return n.Zone })
	add("ROLE", "", v.roleText)
	add("STATE", "", func(n *view.Node) string { return n.State })
	add("TIMELINE", "", func(n *view.Node) string { return number(uint64(n.Timeline)) })
	add("LAG", "", lagText)
	add("RESTART", "", func(n *view.Node) string {
		switch {
		case n.Restart != nil:
			return "scheduled"
		case len(n.Pending) > 0:
			return "pending"
		}
		return ""
	})
	add("VERSION", "PostgreSQL version", func(n *view.Node) string { return serverVersion(n.ServerVersion) })
	add("PGHAD", "pghad version", func(n *view.Node) string {
		differs := func(other view.Node) bool { return other.Present && other.Version != n.Version }
		if n.Present && slices.ContainsFunc(v.Nodes, differs) {
			return n.Version
		}
		return "" // all nodes run the same version
	})
	add("TAGS", "tags", tagsText)
	return columns
}

// defaultPortSuffix returns ":5432" if all nodes use PostgreSQL's default port, and "" otherwise.
func (v View) defaultPortSuffix() string {
	for _, n := range v.Nodes {
		if _, port, err := net.SplitHostPort(n.Host); err == nil && port != "5432" {
			return ""
		}
	}
	return ":5432"
}

// roleText returns the role as Patroni would show it. For a replica, the role indicates whether
// commits wait for it.
func (v View) roleText(n *view.Node) string {
	waited := v.Quorum != nil && v.Quorum.K > 0
	switch {
	case n.Leader:
		return "leader"
	case n.Role == inspect.Witness:
		return inspect.Witness
	case n.Role == inspect.StandbyLeader:
		return "standby leader"
	case n.Quorum == inspect.InQuorumMember && waited && v.Quorum.Mode == string(quorum.ModeSync):
		return "sync standby"
	case n.Quorum == inspect.InQuorumMember && waited:
		return "quorum standby"
	case n.Quorum == inspect.InQuorumPrimary && !n.Present:
		return "last primary"
	case !n.Present:
		return ""
	}
	return n.Role
}

// lagText formats a replica's lag in bytes and in time.
func lagText(n *view.Node) string {
	if n.Lag == nil {
		return ""
	}
	text := clusterstate.SizeText(*n.Lag)
	if n.LagSeconds > 0 {
		text += ", " + (time.Duration(n.LagSeconds) * time.Second).String()
	}
	if n.LagSeconds > 0 && n.Replayed != 0 && n.Received > n.Replayed {
		text += " (" + clusterstate.SizeText(uint64(n.Received-n.Replayed)) + " to replay)"
	}
	return text
}

// serverVersion formats a PostgreSQL version number, for example as 15.18.
func serverVersion(number int) string {
	if number == 0 {
		return ""
	}
	return fmt.Sprintf("%d.%d", number/10000, number%10000)
}

// tagsText lists the tags that differ from the defaults.
func tagsText(n *view.Node) string {
	var tags []string
	if n.NoFailover && n.Role != inspect.Witness {
		tags = append(tags, "nofailover")
	}
	if n.NoSync {
		tags = append(tags, "nosync")
	}
	if n.Priority > 1 {
		tags = append(tags, fmt.Sprintf("failover_priority=%d", n.Priority))
	}
	for _, name := range slices.Sorted(maps.Keys(n.Tags)) {
		switch {
		case n.Role == inspect.Witness && name == "noloadbalance": // implied, like nofailover
		case n.Tags[name] == true:
			tags = append(tags, name)
		default:
			tags = append(tags, fmt.Sprintf("%s=%v", name, n.Tags[name]))
		}
	}
	return strings.Join(tags, ", ")
}

// notes returns the messages about a node that appear below the table.
func (v View) notes(n *view.Node) []string {
	var texts []string
	if why := whyText(n.Why, n.Since, n.Away); why != "" {
		texts = append(texts, why)
	}
	if n.Progress != nil {
		texts = append(texts, clusterstate.ProgressText(*n.Progress))
	}
	if n.Quorum == inspect.OldIncarnation {
		texts = append(texts, "not in the quorum yet: its data was replaced since it was last a member")
	}
	switch {
	case n.Surplus:
		texts = append(texts, "not in the quorum, because zone "+n.Zone+" already has as many members as one zone may have")
	case n.Role != inspect.Witness || n.Quorum != inspect.NotCounted || !n.Present:
	case n.NoSync:
		texts = append(texts, "receives no WAL, because it has the nosync tag")
	case v.Quorum != nil: // the role column shows this for a replica
		texts = append(texts, "not in the quorum")
	}
	settings := slices.DeleteFunc(slices.Clone(n.Pending), func(name string) bool { return name == stored.PendingBinaries })
	if len(settings) > 0 {
		texts = append(texts, "PostgreSQL restart required to apply "+strings.Join(settings, ", "))
	}
	if slices.Contains(settings, "pghad_hold") && !n.ProtectsCommits {
		texts = append(texts, "pghad check on this node shows whether that module is installed")
	}
	if len(settings) < len(n.Pending) {
		texts = append(texts, "PostgreSQL restart required, because its program or libraries have been replaced")
	}
	if n.Restart != nil {
		texts = append(texts, "PostgreSQL restart scheduled for "+clusterstate.Time(n.Restart.At)+" (to cancel: pghad restart --cancel "+n.Name+")")
	}
	return texts
}

// whyText returns a node's status message with its start time, or a description of the node's
// absence.
func whyText(why, since, away string) string {
	text := oneLine(cmp.Or(why, away))
	if why != "" && since != "" {
		text = strings.TrimRight(text, ".") + ", since " + since
	}
	return text
}

package clusterstate

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// progressDetails describes the long operations that the nodes are performing.
func progressDetails(now stored.Cluster) (texts []string) {
	for _, h := range now.Members {
		if p := h.Value.Progress; p != nil {
			texts = append(texts, fmt.Sprintf("In progress on %s: %s.", h.Name, ProgressText(*p)))
		}
	}
	return texts
}

// ProgressText formats the progress of a long operation.
func ProgressText(p record.Progress) string {
	if p.Elapsed > 0 {
		text := fmt.Sprintf("%s: %s elapsed", p.How, time.Duration(p.Elapsed))
		if p.Done >= 1<<20 { // a sync of files transfers nothing
			text += ", " + SizeText(p.Done) + " read and written"
		}
		if p.Stalled > 0 {
			text += fmt.Sprintf(", no progress for %s", time.Duration(p.Stalled))
		}
		return text
	}
	text := fmt.Sprintf("%s: %s of %s (%d%%)", p.How, SizeText(p.Done), SizeText(p.Total), p.Percent())
	if p.Left > 0 {
		text += fmt.Sprintf(", about %s left", time.Duration(p.Left))
	}
	return text
}

// SizeText formats a number of bytes in PostgreSQL's units.
func SizeText(bytes uint64) string {
	units := []string{"B", "kB", "MB", "GB", "TB"}
	i := 0
	for ; bytes >= 10<<10 && i < len(units)-1; i++ {
		bytes = (bytes + 1<<9) >> 10
	}
	return fmt.Sprintf("%d %s", bytes, units[i])
}

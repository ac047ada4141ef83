package clusterstate

import (
	"fmt"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// DescribePending describes a data replacement that has not taken effect yet.
func DescribePending(p stored.PendingReplacement) string {
	if p.Step != "" {
		return fmt.Sprintf("%s (pending on %s since %s; last step: %s); it is void if another node becomes the primary first", p.What, p.Node, p.At, strings.TrimSpace(p.Step))
	}
	return fmt.Sprintf("%s (pending on %s since %s); it takes effect once it is complete and pghad is running there, and is void if another node becomes the primary first",
		p.What, p.Node, p.At)
}

// FinishCommand returns "upgrade" or "restore", whichever the operator must run with --finish after
// a data replacement.
func FinishCommand(g stored.Generation) string {
	undidRestore := g.Cause == record.GenerationUndone && g.Previous != nil && g.Previous.Major <= g.Major
	if g.Cause == record.GenerationRestored || undidRestore {
		return "restore"
	}
	return "upgrade"
}

// DescribeVoid describes a void data replacement and what the operator can do.
func DescribeVoid(v record.VoidReplacement) string {
	return fmt.Sprintf("%s (ordered on %s) became void at %s, and the cluster kept its data: %s; %s", v.What, v.Node, v.At, v.Reason, VoidRemedy(v))
}

// VoidRemedy explains how to order a void data replacement again, and how to clean up.
func VoidRemedy(v record.VoidReplacement) string {
	again := "run pghad restore on the primary's host"
	command := "restore"
	switch v.Cause {
	case record.GenerationUpgraded:
		again = "run pghad upgrade"
		command = "upgrade"
	case record.GenerationUndone:
		again = "stop pghad on every node, the primary last, and repeat the --undo on " + v.Node
	case record.GenerationRestored:
	}
	text := fmt.Sprintf("to order it again, %s; pghad %s --finish dismisses the notice, but also deletes any data retained from earlier replacements", again, command)
	if v.Dir != "" {
		text += fmt.Sprintf("; the restored data remains in %s on %s until you delete it", v.Dir, v.Node)
	}
	return text
}

// replacementDetails returns the sentences about a pending and a void data replacement.
func replacementDetails(g stored.Generation) (texts []string) {
	if g.Pending != nil {
		texts = append(texts, "Data replacement: "+DescribePending(*g.Pending)+".")
	}
	if g.Void != nil {
		texts = append(texts, "Data replacement: "+DescribeVoid(*g.Void)+".")
	}
	return texts
}

package journal

// This file completes the journals that earlier releases have written. Their generation.json is
// completed by package safeguard, which needs the cluster's records for that.

// migrateWork adds the last term to a replacement that lacks it. The node has not run since the
// confirmation, so its state shows a term from before then. That term is known to have ended only if
// this node was its primary.
func (n *Node) migrateWork(w Work) Work {
	if w.Replacement.LastTerm.ID != 0 {
		return w
	}
	if last, err := n.RememberedTerm(); err == nil && last.Primary == n.cfg.Node {
		w.Replacement.LastTerm = last
	}
	return w
}

// deriveUndoPoint replaces an undoFile that is missing or describes another generation, because an
// earlier release or an interrupted agent has retired the data. It selects the oldest retired data.
func deriveUndoPoint(kept []Former) undoPoint {
	if len(kept) == 0 {
		return undoPoint{}
	}
	return undoPoint{Back: &kept[0].Number}
}

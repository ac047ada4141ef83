package rejoin

import "github.com/pghad/pghad/pg"

// Source is a node that others may clone from instead of the primary.
type Source struct {
	Name    string
	Streams bool        // it streams in the current term and timeline, with consistent data
	Holds   pg.Position // its last published position
	Shunned bool        // a clone from it has failed in this term
}

func (s Source) position() pg.Position { return s.Holds }
func (s Source) cloneHasFailed() bool  { return s.Shunned }

// MaxBehind is the maximum number of bytes by which a clone source may lag behind the primary's
// last published position. It allows for the two positions being published seconds apart.
const MaxBehind = 16 << 20

// CloneFrom chooses the node to clone from. The at argument is the primary's last published
// position. CloneFrom returns the most advanced source that is streaming and not too far behind, or
// the first such source if several are equal. It returns "" if the primary itself should be used.
func CloneFrom(sources []Source, at pg.Position) string {
	best := Source{}
	for _, s := range sources {
		if !s.Streams || s.cloneHasFailed() || !s.isCloseTo(at) {
			continue
		}
		if best.Name == "" || s.position().LSN > best.position().LSN {
			best = s
		}
	}
	return best.Name
}

// isCloseTo reports whether the source is known to lag behind the primary by at most MaxBehind.
func (s Source) isCloseTo(primary pg.Position) bool {
	own := s.position()
	if primary.LSN == 0 || own.Timeline != primary.Timeline {
		return false // the lag is unknown
	}
	return own.LSN >= primary.LSN || primary.LSN-own.LSN <= MaxBehind
}

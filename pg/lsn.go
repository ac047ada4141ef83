package pg

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// LSN is a byte position in the write-ahead log. Zero means "none", because no WAL record starts
// there.
type LSN uint64

// ParseLSN parses an LSN in PostgreSQL's text format, which is two hexadecimal numbers of at most
// 32 bits each, such as "16/B374D848".
func ParseLSN(text string) (LSN, error) {
	high, low, ok := strings.Cut(text, "/")
	if !ok || !isHex(high) || !isHex(low) {
		return 0, fmt.Errorf("invalid LSN %q: expected two hexadecimal numbers, such as 16/B374D848", text)
	}
	h, errHigh := strconv.ParseUint(high, 16, 32)
	l, errLow := strconv.ParseUint(low, 16, 32)
	if errHigh != nil || errLow != nil {
		return 0, fmt.Errorf("invalid LSN %q: each part must fit in 32 bits", text)
	}
	return LSN(h<<32 | l), nil
}

func isHex(s string) bool {
	return s != "" && strings.Trim(s, "0123456789abcdefABCDEF") == ""
}

// String returns the LSN in PostgreSQL's text format.
func (l LSN) String() string {
	return fmt.Sprintf("%X/%X", uint32(l>>32), uint32(l)) //nolint:gosec // truncation to 32 bits is intended
}

// MarshalText encodes the LSN in PostgreSQL's text format, which keeps stored records readable.
func (l LSN) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText decodes an LSN from PostgreSQL's text format.
func (l *LSN) UnmarshalText(text []byte) error {
	parsed, err := ParseLSN(string(text))
	if err != nil {
		return err
	}
	*l = parsed
	return nil
}

// Timeline is a PostgreSQL timeline ID. Zero means "unknown".
type Timeline uint32

// ParseTimeline parses a decimal timeline ID, the format used in stored records.
func ParseTimeline(text string) (Timeline, error) {
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("invalid timeline %q: expected a decimal number from 1 to 4294967295", text)
	}
	return Timeline(n), nil
}

// String returns the timeline in decimal.
func (t Timeline) String() string { return strconv.FormatUint(uint64(t), 10) }

// Hex returns the timeline as the eight hexadecimal digits that begin a WAL file name.
func (t Timeline) Hex() string { return fmt.Sprintf("%08X", uint32(t)) }

// Position is the end of a server's WAL. It consists of the timeline of that WAL and the LSN just
// past the last durable byte.
type Position struct {
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

// String formats the position as "(timeline, LSN)", for example "(3, 0/5000148)".
func (p Position) String() string { return fmt.Sprintf("(%d, %s)", p.Timeline, p.LSN) }

// Compare orders positions by timeline and then by LSN. Elections use this order: timeline IDs are
// never reused, so the higher timeline contains the last recorded promotion. The order does not
// imply that one position contains the other; use [Lineage.Contains] for that.
func (p Position) Compare(q Position) int {
	if c := cmp.Compare(p.Timeline, q.Timeline); c != 0 {
		return c
	}
	return cmp.Compare(p.LSN, q.LSN)
}

// Covers reports whether p and q are on the same timeline and q is not past p. In that case, WAL
// that ends at p includes all WAL up to q, and no timeline history is needed to prove it.
func (p Position) Covers(q Position) bool { return p.Timeline == q.Timeline && q.LSN <= p.LSN }

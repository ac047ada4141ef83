package wal

import (
	"bytes"
	"slices"
	"time"

	"github.com/pghad/pghad/pg"
)

// Resource managers (access/rmgrlist.h) and their record types.
const (
	managerXLOG        = 0
	managerTransaction = 1
	managerHeap2       = 9
	managerHeap        = 10
	managerMessage     = 21

	xlogShutdown      = 0x00
	xlogOnline        = 0x10
	xlogSwitch        = 0x40
	xlogBackupEnd     = 0x50
	xlogRestorePoint  = 0x70
	xlogEndOfRecovery = 0x90

	operationMask = 0x70

	xactCommit         = 0x00
	xactAbort          = 0x20
	xactCommitPrepared = 0x30
	xactAbortPrepared  = 0x40

	heapTruncate     = 0x30
	heapConfirm      = 0x50 // the first type that does not change a row
	heap2MultiInsert = 0x50
)

// These are the values of XLOG_PAGE_MAGIC at which record formats changed.
const (
	magic15 = 0xD110
	magic18 = 0xD118
	magic19 = 0xD122
)

// Record is one WAL record.
type Record struct {
	Start   pg.LSN
	DataEnd pg.LSN // the position after the last byte
	End     pg.LSN // the position from which to read the next record, which follows any padding

	xid           uint32 // for the commit or abort of a prepared transaction, the ID of that transaction
	manager, info byte
	magic         uint16
	body          []byte // at most keptBody bytes
}

// cursor decodes a record. It returns zeros after the end of the data.
type cursor []byte

func (c *cursor) skip(n int) { *c = (*c)[min(n, len(*c)):] }

func (c *cursor) take(n int) []byte {
	field := make([]byte, n)
	c.skip(copy(field, *c))
	return field
}

func (c *cursor) byte() byte     { return c.take(1)[0] }
func (c *cursor) uint32() uint32 { return order.Uint32(c.take(4)) }
func (c *cursor) int64() int64   { return int64(order.Uint64(c.take(8))) } //nolint:gosec // the field is signed

// timestamp decodes a TimestampTz, which counts microseconds since the year 2000.
func (c *cursor) timestamp() time.Time {
	const epoch = 946684800_000000
	return time.UnixMicro(epoch + c.int64()).UTC()
}

// mainData returns the payload of a record that references no blocks.
func (r Record) mainData() cursor {
	for c := cursor(r.body); len(c) > 0; {
		switch c.byte() {
		case 252: // XLR_BLOCK_ID_TOPLEVEL_XID
			c.skip(4)
		case 253: // XLR_BLOCK_ID_ORIGIN
			c.skip(2)
		case 254: // XLR_BLOCK_ID_DATA_LONG
			c.skip(4)
			return c
		case 255: // XLR_BLOCK_ID_DATA_SHORT
			c.skip(1)
			return c
		default:
			return nil
		}
	}
	return nil
}

// completion is the commit or abort of a transaction.
type completion struct {
	xid       uint32
	at        time.Time
	committed bool
	database  uint32 // recorded only with wal_level=logical
	// compound is true if the transaction has subtransactions or was prepared. Its changes may then
	// have been logged under other transaction IDs, or long before this record.
	compound bool
}

// The flags of a commit or abort record, from access/xact.h.
const (
	hasDatabase      = 1 << 0
	hasSubxacts      = 1 << 1
	hasRelations     = 1 << 2
	hasInvalidations = 1 << 3
	hasTwoPhase      = 1 << 4
	hasDroppedStats  = 1 << 8
)

func (r Record) completion() (completion, bool) {
	done, _, _, ok := r.decodeCompletion()
	return done, ok
}

// decodeCompletion decodes xl_xact_commit and xl_xact_abort from access/xact.h, up to their arrays.
func (r Record) decodeCompletion() (done completion, flags uint32, arrays cursor, ok bool) {
	const hasInfo = 0x80
	operation := r.info & operationMask
	committed := operation == xactCommit || operation == xactCommitPrepared
	aborted := operation == xactAbort || operation == xactAbortPrepared
	completes := committed || aborted
	if r.manager != managerTransaction || !completes {
		return completion{}, 0, nil, false
	}
	c := r.mainData()
	done = completion{xid: r.xid, at: c.timestamp(), committed: committed}
	if r.info&hasInfo != 0 {
		flags = c.uint32()
	}
	done.compound = flags&(hasSubxacts|hasTwoPhase) != 0
	if flags&hasDatabase != 0 {
		done.database = c.uint32()
		c.skip(4)
	}
	return done, flags, c, true
}

// readPreparedXID sets the xid of a record that completes a prepared transaction. That ID follows
// arrays of any length, so it may be in the rest of the record, which is not retained.
func (r *Record) readPreparedXID(rest *recordData) {
	if operation := r.info & operationMask; operation != xactCommitPrepared && operation != xactAbortPrepared {
		return
	}
	_, flags, arrays, _ := r.decodeCompletion()
	if flags&hasTwoPhase == 0 {
		return
	}
	rest.unread = slices.Concat(arrays, rest.unread)
	statsSize := uint64(12)
	if r.magic >= magic18 {
		statsSize = 16
	}
	for _, array := range []struct {
		flag uint32
		size uint64
	}{{hasSubxacts, 4}, {hasRelations, 12}, {hasDroppedStats, statsSize}, {hasInvalidations, 16}} {
		if flags&array.flag != 0 {
			rest.skip(uint64(order.Uint32(rest.take(4))) * array.size)
		}
	}
	r.xid = order.Uint32(rest.take(4))
}

// restorePoint returns the name and time of a record written by pg_create_restore_point.
func (r Record) restorePoint() (string, time.Time, bool) {
	if r.manager != managerXLOG || r.info != xlogRestorePoint {
		return "", time.Time{}, false
	}
	c := r.mainData()
	at := c.timestamp()
	name, _, _ := bytes.Cut(c, []byte{0})
	return string(name), at, true
}

// Checkpoint holds fields of a checkpoint record.
type Checkpoint struct {
	Shutdown bool
	Redo     pg.Position // where recovery from this checkpoint starts
	End      pg.LSN      // as in Record
}

func (r Record) checkpoint() (Checkpoint, bool) {
	c := r.mainData()
	isCheckpoint := r.manager == managerXLOG && (r.info == xlogShutdown || r.info == xlogOnline)
	if !isCheckpoint || len(c) < 8+4 {
		return Checkpoint{}, false
	}
	redo := pg.Position{LSN: pg.LSN(order.Uint64(c)), Timeline: pg.Timeline(order.Uint32(c[8:]))}
	return Checkpoint{Shutdown: r.info == xlogShutdown, Redo: redo, End: r.End}, true
}

// timelineStart returns the time of a record of the kind that starts a timeline: an
// end-of-recovery record or a shutdown checkpoint.
func (r Record) timelineStart() (time.Time, bool) {
	if r.manager != managerXLOG {
		return time.Time{}, false
	}
	switch c := r.mainData(); r.info {
	case xlogEndOfRecovery:
		return c.timestamp(), true
	case xlogShutdown:
		c.skip(CheckpointTimeAt)
		if r.magic >= magic19 {
			c.skip(8) // the logical decoding status and a wider multixact offset
		}
		return time.Unix(c.int64(), 0).UTC(), true
	}
	return time.Time{}, false
}

// CheckpointTimeAt is the offset of the time in a CheckPoint (catalog/pg_control.h).
const CheckpointTimeAt = 64

// changesUserRow reports whether the record inserts, updates, deletes or truncates rows outside
// the system catalogs.
func (r Record) changesUserRow() bool {
	const (
		hasImage        = 0x10
		hasHole         = 0x01
		firstUserObject = 16384
	)
	operation := r.info & operationMask
	switch {
	case r.manager == managerHeap && operation == heapTruncate:
		return true
	case r.manager == managerHeap && operation < heapConfirm, r.manager == managerHeap2 && operation == heap2MultiInsert:
	default:
		return false
	}
	c := cursor(r.body) // these records start with a block reference
	c.skip(1)
	flags := c.byte()
	c.skip(2)
	if flags&hasImage != 0 {
		c.skip(4)
		compressed := byte(0x02)
		if r.magic >= magic15 {
			compressed = 0x04 | 0x08 | 0x10
		}
		if image := c.byte(); image&hasHole != 0 && image&compressed != 0 {
			c.skip(2)
		}
	}
	c.skip(8) // tablespace and database
	return c.uint32() >= firstUserObject
}

// message is a record written by pg_logical_emit_message.
type message struct {
	database      uint32
	transactional bool
	prefix        string
}

func (r Record) message() (message, bool) {
	if r.manager != managerMessage {
		return message{}, false
	}
	c := r.mainData()
	m := message{database: c.uint32(), transactional: c.byte() != 0}
	c.skip(3 + 8 + 8) // padding and two sizes
	prefix, _, _ := bytes.Cut(c, []byte{0})
	m.prefix = string(prefix)
	return m, true
}

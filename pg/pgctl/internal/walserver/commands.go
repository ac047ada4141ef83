package walserver

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

const dataCorrupted = "XX001"

// The witness has no replication slots, so it ignores the name of one.
var startReplication = regexp.MustCompile(`^START_REPLICATION(?: SLOT \S+)?(?: PHYSICAL)? (\S+)(?: TIMELINE (\d+))?$`)

// executeNext executes one command. An error ends the session.
func (c *session) executeNext() error {
	_ = c.conn.SetReadDeadline(time.Now().Add(idleTimeout)) // fails only on a closed connection
	received, err := c.backend.Receive()
	if err != nil {
		return err
	}
	query, ok := received.(*pgproto3.Query)
	if !ok {
		return io.EOF
	}
	command := strings.TrimSuffix(strings.TrimSpace(query.String), ";")
	tag, _, _ := strings.Cut(command, " ")
	var result pgproto3.BackendMessage = &pgproto3.CommandComplete{CommandTag: []byte(tag)}
	if err = c.execute(command); err != nil {
		failure, ok := errors.AsType[*protocolError](err)
		if !ok || tag == "START_REPLICATION" { // the stream may still be open
			return err
		}
		result = failure.response("ERROR")
	}
	return c.send(result, &pgproto3.ReadyForQuery{TxStatus: 'I'})
}

func (c *session) execute(command string) error {
	if err := c.Store.Scan(); err != nil {
		return &protocolError{dataCorrupted, err.Error()}
	}
	now := c.Store.Snapshot()
	if arguments := startReplication.FindStringSubmatch(command); arguments != nil {
		return c.startReplication(arguments[1], arguments[2])
	}
	switch name, argument, _ := strings.Cut(command, " "); {
	case command == "IDENTIFY_SYSTEM":
		c.row("systemid", now.SystemID, "timeline", now.Position().Timeline.String(), "xlogpos", now.End.String(), "dbname", "")
	case name == "TIMELINE_HISTORY":
		timeline, err := pg.ParseTimeline(argument)
		if err != nil {
			return &protocolError{protocolViolation, err.Error()}
		}
		text, err := os.ReadFile(filepath.Join(now.Files.Directory, wal.HistoryName(timeline)))
		if err != nil {
			return &protocolError{client.UndefinedFile, err.Error()}
		}
		c.row("filename", wal.HistoryName(timeline), "content", string(text))
	case command == "SHOW "+Receiving:
		c.row(Receiving, map[bool]string{true: "on", false: "off"}[c.Receives()])
	case command == "SHOW wal_segment_size": // for pg.Controller.CompareWAL
		c.row(argument, strconv.FormatUint(now.Files.Geometry.Segment>>20, 10)+"MB")
	case command == "SHOW wal_block_size":
		c.row(argument, strconv.FormatUint(now.Files.Geometry.Page, 10))
	case command == "SHOW ALL": // pg.Controller.TestTransfer needs a result that fills several packets
		c.row("name", "pghad.padding", "setting", strings.Repeat(" ", 32<<10))
	default:
		return &protocolError{client.FeatureNotSupported, fmt.Sprintf("a pghad witness does not support the command %.40q", command)}
	}
	return nil
}

// row queues a result with one row. The arguments alternate between column names and values.
func (c *session) row(columns ...string) {
	var description pgproto3.RowDescription
	var row pgproto3.DataRow
	for i := 0; i+1 < len(columns); i += 2 {
		description.Fields = append(description.Fields, pgproto3.FieldDescription{
			Name: []byte(columns[i]), DataTypeOID: pgtype.TextOID, DataTypeSize: -1, TypeModifier: -1,
		})
		row.Values = append(row.Values, []byte(columns[i+1]))
	}
	c.backend.Send(&description)
	c.backend.Send(&row)
}

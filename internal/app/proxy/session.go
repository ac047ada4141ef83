package proxy

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// These are the content types of TLS records.
	recordChangeCipher = 20
	recordAlert        = 21
	recordHandshake    = 22
	recordData         = 23

	recordHeaderSize = 5
	// maxRecordSize allows for the overhead of encryption.
	maxRecordSize = recordHeaderSize + bufferSize + 2048
	// encryptedAlertSize is the size of an alert in TLS 1.3, which has the type recordData: two bytes,
	// the real type, and the authentication tag. Every message of PostgreSQL is longer.
	encryptedAlertSize = recordHeaderSize + 2 + 1 + 16
	// serverBufferSize is the size of PostgreSQL's send buffer. A message continues in the next record
	// only if it has filled that buffer.
	serverBufferSize = 8192
	// alertTimeout is the time in which a server closes its connection after an alert.
	alertTimeout = 5 * time.Second
)

// session copies data between a client and its server, and keeps the end of the session from looking
// orderly unless the client has requested it.
//
// After an orderly end, lib/pq makes database/sql repeat the statement, although it may have committed.
// After a reset, the statement fails. The client therefore gets a reset instead of the server's FIN, and
// never gets the close_notify alert of TLS. Cancel requests and failed handshakes cannot carry a statement
// and end as usual, because libpq reports a reset as a failed cancellation.
type session struct {
	client *net.TCPConn
	server *upstream

	mu       sync.Mutex // protects the fields below
	answered bool       // the server has replied since the client last sent data
	replies  int        // counts the server's replies, starting with the end of any handshake
	started  bool       // the server has replied to the startup message
	finished bool       // the client has finished sending
}

// forwardRequests sends first to the server, and then everything that the client sends.
func (s *session) forwardRequests(first []byte) error {
	source := io.MultiReader(bytes.NewReader(first), s.client)
	for buffer := make([]byte, bufferSize); ; {
		n, err := source.Read(buffer)
		if errors.Is(err, io.EOF) {
			s.noteFinished()
			return s.server.CloseWrite()
		}
		if err != nil {
			return err
		}
		s.noteRequest()
		if _, err := s.server.Write(buffer[:n]); err != nil {
			return err
		}
	}
}

// forwardReplies sends the server's data to the client until either connection ends.
func (s *session) forwardReplies() error {
	source := bufio.NewReaderSize(io.MultiReader(bytes.NewReader(s.server.reply), s.server), maxRecordSize)
	for {
		first, err := source.Peek(1)
		if err != nil {
			return err
		}
		switch first[0] {
		case 'S', 'N': // the answer to a request for encryption
			if err := s.pass(source, 1); err != nil {
				return err
			}
		case recordHandshake:
			return s.forwardRecords(source)
		case 'G': // GSSAPI has a handshake, but no alerts.
			if err := s.pass(source, 1); err != nil {
				return err
			}
			return s.forwardBytes(source, 1)
		default:
			return s.forwardBytes(source, 0)
		}
	}
}

// forwardBytes forwards a stream that starts with the given number of replies to a handshake.
func (s *session) forwardBytes(source *bufio.Reader, handshakeReplies int) error {
	for {
		if _, err := source.Peek(1); err != nil {
			return err
		}
		s.noteReply(handshakeReplies)
		if err := s.pass(source, source.Buffered()); err != nil {
			return err
		}
	}
}

// forwardRecords forwards a TLS stream, except for the alert that ends it.
func (s *session) forwardRecords(source *bufio.Reader) error {
	encrypted := false
	previousSize := 0
	for {
		header, err := source.Peek(recordHeaderSize)
		if err != nil {
			return err
		}
		kind := header[0]
		size := recordHeaderSize + int(binary.BigEndian.Uint16(header[3:]))
		mayBeAlert := kind == recordAlert || size == encryptedAlertSize && previousSize < serverBufferSize
		previousSize = size
		// The handshake takes a varying number of replies, but only the last is encrypted.
		encrypted = encrypted || kind == recordChangeCipher || kind == recordData
		switch {
		case mayBeAlert && s.hasStarted():
			if err := s.awaitMore(source, size); err != nil {
				return err
			}
		case encrypted && !mayBeAlert && kind != recordChangeCipher:
			s.noteReply(1)
		}
		if err := s.pass(source, size); err != nil {
			return err
		}
	}
}

// awaitMore returns an error if the server's connection ends after the next size bytes.
func (s *session) awaitMore(source *bufio.Reader, size int) error {
	if err := s.server.SetReadDeadline(time.Now().Add(alertTimeout)); err != nil {
		return err
	}
	_, err := source.Peek(size + 1)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	return s.server.SetReadDeadline(time.Time{})
}

// pass sends the next size bytes to the client.
func (s *session) pass(source *bufio.Reader, size int) error {
	data, err := source.Peek(size)
	if err != nil {
		return err
	}
	if _, err := s.client.Write(data); err != nil {
		return err
	}
	_, err = source.Discard(size)
	return err
}

func (s *session) noteRequest() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answered = false
}

// noteReply must precede the delivery of the reply, after which the client may send a statement.
func (s *session) noteReply(handshakeReplies int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started || s.answered {
		return
	}
	s.answered = true
	s.replies++
	s.started = s.replies > handshakeReplies
	if s.started && !s.finished {
		// From now on, closing the socket resets the connection, even if the proxy is killed.
		_ = s.client.SetLinger(0) // It fails only if the socket is closed.
	}
}

// noteFinished restores the orderly end, which lets the client receive all remaining data.
func (s *session) noteFinished() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished = true
	_ = s.client.SetLinger(-1) // It fails only if the socket is closed.
}

func (s *session) hasStarted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started
}

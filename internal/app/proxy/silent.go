package proxy

import (
	"container/list"
	"io"
	"net"
	"sync"
	"time"
)

// silentClients holds the connections that have not sent their first packet yet. A real client sends it at
// once, so the oldest connection makes way for a new one. Otherwise a port scanner or a leaking monitor could
// lock everybody out.
type silentClients struct {
	mu    sync.Mutex
	conns list.List // of net.Conn, oldest first
}

// readHeader returns the start of a client's first packet. At most limit connections can wait in it.
func (s *silentClients) readHeader(client net.Conn, limit int, timeout time.Duration) ([]byte, error) {
	s.mu.Lock()
	entry := s.conns.PushBack(client)
	var oldest net.Conn
	if s.conns.Len() > limit {
		oldest, _ = s.conns.Remove(s.conns.Front()).(net.Conn)
	}
	s.mu.Unlock()
	if oldest != nil {
		_ = oldest.Close() // Its own call of readHeader fails.
	}

	header := make([]byte, headerSize)
	_ = client.SetReadDeadline(time.Now().Add(timeout)) // It fails only if reading does too.
	_, err := io.ReadFull(client, header)
	_ = client.SetReadDeadline(time.Time{})

	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns.Remove(entry) // This does nothing if the entry has been evicted.
	return header, err
}

package testbed

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Each host redirects the other nodes' connections from postgresPort to walProxyPort. The proxy
// reaches the server through walBypassPort.
const (
	walProxyPort  = 5433
	walBypassPort = 5434
)

// Offsets in the messages of PostgreSQL's streaming replication protocol, from the type byte of the
// enclosing CopyData message.
const (
	messageHeader = 1 + 4
	copyFields    = messageHeader + 1 // the first field after the subtype
	walDataHeader = copyFields + 3*8  // XLogData has a start, the sender's end and a time
)

const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"

var startReplication = regexp.MustCompile(`^START_REPLICATION .*TIMELINE (\d+)`)

// WALLimit is the position at which a WALProxy stops a stream. Earlier timelines are not limited.
type WALLimit struct {
	Timeline uint32
	LSN      uint64 // the first byte that is withheld
}

// WALStream is the state of a replication stream.
type WALStream struct {
	Timeline uint32
	Sent     uint64 // the end of the WAL that the proxy has forwarded
	Written  uint64 // as last reported by the standby
	Flushed  uint64 // as last reported by the standby
}

// WALProxy relays all PostgreSQL connections between the nodes of a cluster, and can stop a
// replication stream at any byte. To both ends, a stopped stream looks like a slow network.
//
// The nodes need no configuration for it. It terminates TLS with their own certificates, which also
// satisfies channel binding, and it connects from the client's host. One difference is visible: a
// connection to a stopped server is reset instead of refused.
type WALProxy struct {
	cancel  context.CancelFunc
	workers sync.WaitGroup
	nodes   map[netip.Addr]*walProxyNode

	mu      sync.Mutex // guards the following fields and each relay's stream
	limits  map[walRoute]WALLimit
	relays  []*walRelay
	changed chan struct{} // closed and replaced when a limit changes
}

type walProxyNode struct {
	name string
	host *Host
	tls  *tls.Config
}

type walRoute struct{ server, standby string }

// walRelay is one proxied connection.
type walRelay struct {
	walRoute

	abort  func()
	stream WALStream // zero unless the client has started physical replication
}

// StartWALProxy starts a proxy for a cluster with ClusterConfig.Init. Call it before the nodes
// start, and close it after they have stopped.
func (c *Cluster) StartWALProxy(ctx context.Context) (*WALProxy, error) {
	if !c.cfg.Init {
		return nil, errors.New("a WAL proxy requires ClusterConfig.Init")
	}
	p := &WALProxy{nodes: map[netip.Addr]*walProxyNode{}, limits: map[walRoute]WALLimit{}, changed: make(chan struct{})}
	var addresses []string
	for _, node := range c.nodes {
		dir := filepath.Join(node.dir, "pghad")
		config, err := Certificate{CA: c.CAFile(), Cert: filepath.Join(dir, "node.crt"), Key: filepath.Join(dir, "node.key")}.Config()
		if err != nil {
			return nil, err
		}
		p.nodes[node.host.Addr] = &walProxyNode{name: node.name, host: node.host, tls: config}
		addresses = append(addresses, node.host.Address())
	}
	rules := fmt.Sprintf(`table ip walproxy {
chain divert {
type nat hook prerouting priority -100; policy accept;
ip saddr { %s } tcp dport %d redirect to :%d
tcp dport %d redirect to :%[2]d
}
}
`, strings.Join(addresses, ", "), postgresPort, walProxyPort, walBypassPort)
	ctx, p.cancel = context.WithCancel(ctx)
	for _, node := range p.nodes {
		listener, err := node.host.Listen(ctx, walProxyPort)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = listener.Close() }) // ends accept
			p.workers.Go(func() { p.accept(ctx, listener, node) })
			err = node.host.run(ctx, rules, "nft", "-f", "-")
		}
		if err != nil {
			p.Close()
			return nil, fmt.Errorf("could not start the WAL proxy on %s: %w", node.name, err)
		}
	}
	return p, nil
}

// Close closes all connections. The nodes cannot reach each other's servers afterward.
func (p *WALProxy) Close() {
	p.cancel()
	p.workers.Wait()
}

// Limit sets the limit of the current and future streams from a server to a standby. A limit that a
// stream has already passed stops it where it is.
func (p *WALProxy) Limit(server, standby string, limit WALLimit) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.limits[walRoute{server, standby}] = limit
	close(p.changed)
	p.changed = make(chan struct{})
}

// Reset aborts the connections to a server and removes its limits. The withheld WAL is discarded.
func (p *WALProxy) Reset(server string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.relays {
		if r.server == server {
			r.abort()
		}
	}
	for _, node := range p.nodes {
		delete(p.limits, walRoute{server, node.name})
	}
}

// Stream returns the newest stream from a server to a standby, or zero if there is none.
func (p *WALProxy) Stream(server, standby string) WALStream {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range slices.Backward(p.relays) {
		if r.walRoute == (walRoute{server, standby}) && r.stream.Timeline != 0 {
			return r.stream
		}
	}
	return WALStream{}
}

func (p *WALProxy) accept(ctx context.Context, listener net.Listener, server *walProxyNode) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		p.workers.Go(func() { p.serve(ctx, conn, server) })
	}
}

// serve relays a connection until either side closes it. The nodes report any failure themselves.
func (p *WALProxy) serve(ctx context.Context, front net.Conn, server *walProxyNode) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = front.Close() })
	address, _ := netip.ParseAddrPort(front.RemoteAddr().String()) // always a TCP address
	client := p.nodes[address.Addr()]
	if client == nil {
		return
	}
	r := &walRelay{walRoute: walRoute{server.name, client.name}, abort: func() {
		resetConnection(front)
		cancel()
	}}
	p.update(func() { p.relays = append(p.relays, r) })
	defer p.update(func() { p.relays = without(p.relays, []*walRelay{r}) })

	back, err := client.host.Dial(ctx, server.host.at(walBypassPort))
	if err != nil {
		r.abort()
		return
	}
	context.AfterFunc(ctx, func() { _ = back.Close() })
	encrypted, err := negotiateTLS(front, back)
	if err != nil {
		return
	}
	requests, responses := func() { _, _ = io.Copy(back, front) }, func() { _, _ = io.Copy(front, back) }
	if encrypted { // the nodes replicate only over TLS
		config := client.tls.Clone()
		config.ServerName = server.host.Address()
		toClient, toServer := tls.Server(front, server.tls), tls.Client(back, config)
		requests = func() { _ = p.relayRequests(r, toClient, toServer) }
		responses = func() { _ = p.relayResponses(ctx, r, toServer, toClient) }
	}
	p.workers.Go(func() {
		defer cancel()
		requests()
	})
	responses()
}

func (p *WALProxy) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
}

// resetConnection closes a TCP connection and discards its unsent data.
func resetConnection(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is closed
	}
	_ = conn.Close()
}

// negotiateTLS relays the start of a connection, and reports whether a TLS handshake follows.
func negotiateTLS(front, back net.Conn) (bool, error) {
	request, response := make([]byte, len(sslRequest)), make([]byte, 1)
	if _, err := io.ReadFull(io.TeeReader(front, back), request); err != nil || string(request) != sslRequest {
		return false, err
	}
	_, err := io.ReadFull(io.TeeReader(back, front), response)
	return response[0] == 'S', err
}

// readMessage reads a protocol message whose length field follows typeLength bytes.
func readMessage(from io.Reader, typeLength int) ([]byte, error) {
	header := make([]byte, typeLength+4)
	if _, err := io.ReadFull(from, header); err != nil {
		return nil, err
	}
	message := make([]byte, typeLength+max(4, int(binary.BigEndian.Uint32(header[typeLength:]))))
	_, err := io.ReadFull(from, message[copy(message, header):])
	return message, err
}

func isCopyData(message []byte, subtype byte) bool {
	return len(message) >= walDataHeader && message[0] == 'd' && message[messageHeader] == subtype
}

// relayRequests forwards the client's messages, and records the timeline and the positions in them.
func (p *WALProxy) relayRequests(r *walRelay, client, server net.Conn) error {
	from := bufio.NewReader(client)
	for typeLength := 0; ; typeLength = 1 { // the startup message has no type
		message, err := readMessage(from, typeLength)
		if err != nil {
			return err
		}
		p.update(func() {
			if message[0] == 'Q' {
				r.stream = WALStream{}
				if match := startReplication.FindSubmatch(message[messageHeader:]); match != nil {
					timeline, _ := strconv.ParseUint(string(match[1]), 10, 32) // only digits
					r.stream.Timeline = uint32(timeline)
				}
			} else if r.stream.Timeline != 0 && isCopyData(message, 'r') {
				r.stream.Written = binary.BigEndian.Uint64(message[copyFields:])
				r.stream.Flushed = binary.BigEndian.Uint64(message[copyFields+8:])
			}
		})
		if _, err := server.Write(message); err != nil {
			return err
		}
	}
}

func (p *WALProxy) relayResponses(ctx context.Context, r *walRelay, server, client net.Conn) error {
	from, to := bufio.NewReaderSize(server, 64<<10), bufio.NewWriterSize(client, 64<<10)
	for {
		message, err := readMessage(from, 1)
		switch {
		case err != nil:
			return errors.Join(err, to.Flush())
		case isCopyData(message, 'w'):
			if err = to.Flush(); err == nil {
				err = p.relayWAL(ctx, r, message, client)
			}
		default:
			_, err = to.Write(message)
		}
		if err == nil && from.Buffered() == 0 {
			err = to.Flush()
		}
		if err != nil {
			return err
		}
	}
}

// relayWAL forwards an XLogData message, which it splits at the limit. While it waits for a higher
// limit, it requests status reports from the standby, so that neither end times out.
func (p *WALProxy) relayWAL(ctx context.Context, r *walRelay, message []byte, client net.Conn) error {
	start, data := binary.BigEndian.Uint64(message[copyFields:]), message[walDataHeader:]
	senderEnd, sentAt := message[copyFields+8:copyFields+16], message[copyFields+16:walDataHeader]
	for len(data) > 0 {
		allowed, changed := p.admit(r, start, uint64(len(data)))
		var next []byte
		if allowed > 0 {
			next = copyData('w', binary.BigEndian.AppendUint64(nil, start), senderEnd, sentAt, data[:allowed])
			start, data = start+allowed, data[allowed:]
		} else {
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-changed:
				continue
			case <-time.After(time.Second):
				next = copyData('k', senderEnd, sentAt, []byte{1})
			}
		}
		if _, err := client.Write(next); err != nil {
			return err
		}
	}
	return nil
}

// admit returns how many of the bytes from start are below the limit, and counts them as sent.
func (p *WALProxy) admit(r *walRelay, start, length uint64) (allowed uint64, changed <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if limit, ok := p.limits[r.walRoute]; ok && r.stream.Timeline >= limit.Timeline {
		length = min(length, max(limit.LSN, start)-start)
	}
	r.stream.Sent = start + length
	return length, p.changed
}

func copyData(subtype byte, fields ...[]byte) []byte {
	message := slices.Concat(append([][]byte{{'d', 0, 0, 0, 0, subtype}}, fields...)...)
	binary.BigEndian.PutUint32(message[1:], uint32(len(message)-1)) //nolint:gosec // no longer than the original message
	return message
}

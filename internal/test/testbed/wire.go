package testbed

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// wire forwards Ethernet frames between two TAP devices and delays some of them.
type wire struct {
	near, far *os.File
	lags      atomic.Pointer[map[[2][4]byte][]lag] // keyed by source and destination address
	done      chan struct{}
	tasks     sync.WaitGroup
}

// openWire creates the two devices, which exist until close is called.
func openWire(near, far string) (*wire, error) {
	one, err := openTap(near)
	if err != nil {
		return nil, err
	}
	other, err := openTap(far)
	if err != nil {
		return nil, errors.Join(err, one.Close())
	}
	return &wire{near: one, far: other, done: make(chan struct{})}, nil
}

// carry starts forwarding in both directions.
func (w *wire) carry() {
	for _, ends := range [][2]*os.File{{w.near, w.far}, {w.far, w.near}} {
		l := &lane{to: ends[1], last: map[flow]time.Time{}, wake: make(chan struct{}, 1)}
		w.tasks.Go(func() { w.read(ends[0], l) })
		w.tasks.Go(func() { l.deliver(w.done) })
	}
}

// close stops forwarding and drops the frames in flight.
func (w *wire) close() error {
	close(w.done)
	err := errors.Join(w.near.Close(), w.far.Close())
	w.tasks.Wait()
	if err != nil {
		return fmt.Errorf("close a wire: %w", err)
	}
	return nil
}

// read forwards frames from a device until it is closed.
func (w *wire) read(from *os.File, l *lane) {
	buffer := make([]byte, 1<<16)
	for {
		n, err := from.Read(buffer)
		if errors.Is(err, os.ErrClosed) {
			return
		}
		if err != nil { // the device is not up yet
			select {
			case <-w.done:
				return
			case <-time.After(time.Millisecond):
			}
			continue
		}
		f := flowOf(buffer[:n])
		l.send(slices.Clone(buffer[:n]), f, w.delay(f))
	}
}

// delay returns the delay for one packet, with a new random jitter each time.
func (w *wire) delay(f flow) time.Duration {
	var delay time.Duration
	for _, lag := range (*w.lags.Load())[f.addresses] {
		if len(lag.ports) > 0 && !slices.Contains(lag.ports, int(f.ports[0])) && !slices.Contains(lag.ports, int(f.ports[1])) {
			continue
		}
		delay += lag.by
		if lag.jitter > 0 {
			delay += rand.N(lag.jitter)
		}
	}
	return delay
}

// flow is one direction of a connection.
type flow struct {
	addresses [2][4]byte
	ports     [2]uint16
}

// flowOf extracts the flow from an Ethernet frame. It returns the zero flow for anything but IPv4.
func flowOf(frame []byte) flow {
	const (
		ethernet = 14
		shortest = ethernet + 20
		ipv4     = 0x0800
		tcp, udp = 6, 17
	)
	var f flow
	if len(frame) < shortest || binary.BigEndian.Uint16(frame[12:]) != ipv4 {
		return f
	}
	packet := frame[ethernet:]
	copy(f.addresses[0][:], packet[12:])
	copy(f.addresses[1][:], packet[16:])
	header := int(packet[0]&0xf) * 4
	if protocol := packet[9]; (protocol == tcp || protocol == udp) && len(packet) >= header+4 {
		f.ports = [2]uint16{binary.BigEndian.Uint16(packet[header:]), binary.BigEndian.Uint16(packet[header+2:])}
	}
	return f
}

// lane is one direction of a wire.
type lane struct {
	to   *os.File
	wake chan struct{}

	mu    sync.Mutex
	queue []queuedFrame      // sorted by due time
	last  map[flow]time.Time // due time of the last queued frame of each flow
}

type queuedFrame struct {
	due   time.Time
	flow  flow
	frame []byte
}

// send delivers a frame after a delay, but never before earlier frames of the same flow.
func (l *lane) send(frame []byte, f flow, delay time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last, waits := l.last[f]
	if delay == 0 && !waits {
		_, _ = l.to.Write(frame) // packet loss is acceptable
		return
	}
	due := time.Now().Add(delay)
	if due.Before(last) {
		due = last
	}
	l.last[f] = due
	at, _ := slices.BinarySearchFunc(l.queue, due, func(p queuedFrame, due time.Time) int {
		if p.due.After(due) {
			return 1
		}
		return -1 // insert after frames with the same due time
	})
	l.queue = slices.Insert(l.queue, at, queuedFrame{due, f, frame})
	if at == 0 {
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
}

// deliver writes frames as they become due, until done is closed.
func (l *lane) deliver(done <-chan struct{}) {
	for {
		var next <-chan time.Time // nil while the queue is empty
		if wait, some := l.flush(); some {
			next = time.After(wait)
		}
		select {
		case <-next:
		case <-l.wake:
		case <-done:
			return
		}
	}
}

// flush writes the frames that are due and returns the time until the next one, if any.
func (l *lane) flush() (wait time.Duration, some bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.queue) > 0 {
		p := l.queue[0]
		if wait := time.Until(p.due); wait > 0 {
			return wait, true
		}
		_, _ = l.to.Write(p.frame) // packet loss is acceptable
		l.queue = l.queue[1:]
		if l.last[p.flow].Equal(p.due) {
			delete(l.last, p.flow)
		}
	}
	return 0, false
}

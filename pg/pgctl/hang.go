package pgctl

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
)

// CheckProgress implements pg.Controller. It judges the disks of the data directory and of pg_wal by
// the writes that their block devices complete, and the server by the states of its processes.
func (c *Controller) CheckProgress(ctx context.Context) error {
	server := c.server.running()
	if server == nil {
		return nil
	}
	failures := make([]error, len(c.disks))
	var wait sync.WaitGroup
	for i, disk := range c.disks {
		wait.Go(func() { failures[i] = disk.check(ctx) })
	}
	wait.Wait()
	return cmp.Or(cmp.Or(failures...), process.Hung(server.pid, c.selfChecks.executing.Load()))
}

// unmeteredPatience is how long a write may take on a file system without a block device of its own,
// such as NFS, ZFS or Btrfs. Nothing there distinguishes a slow disk from a hung one.
const unmeteredPatience = 8 * time.Second

// diskProbe tests one directory of the server for a hang.
type diskProbe struct {
	*base
	dir string // relative to the data directory

	// The following fields are protected by mu.
	writing chan struct{} // closed when the last write ends
	since   time.Time     // when that write began
	device  host.Device   // zero until known
}

// check returns an error if a write does not end before ctx is done, and the disk completes no other
// write in that time.
func (p *diskProbe) check(ctx context.Context) error {
	writing, device := p.begin()
	before, metered := device.Writes()
	select {
	case <-writing:
		return nil
	case <-ctx.Done():
	}
	p.mu.Lock()
	waited := p.clock.Since(p.since)
	p.mu.Unlock()
	if after, _ := device.Writes(); after != before || !metered && waited < unmeteredPatience {
		return nil
	}
	return fmt.Errorf("the disk of %s completes no writes", p.dataPath(p.dir))
}

// begin starts a write, unless one is still waiting for the disk.
func (p *diskProbe) begin() (writing <-chan struct{}, device host.Device) {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.writing:
	default:
		if p.writing != nil {
			return p.writing, p.device
		}
	}
	done := make(chan struct{})
	p.writing = done
	p.since = p.clock.Now()
	// Nothing waits for this goroutine, because a hung disk would keep the controller from closing.
	go func() {
		defer close(done)
		device := host.DeviceOf(p.dataPath(p.dir)) // This can hang too.
		p.mu.Lock()
		p.device = device
		p.mu.Unlock()
		if p.dir == probeDir || device != host.DeviceOf(p.dataPath(probeDir)) {
			_ = p.writeProbe(p.dir) // A write that fails does not hang. The self-check reports it.
		}
	}()
	return done, p.device
}

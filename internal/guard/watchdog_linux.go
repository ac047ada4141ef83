package guard

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
	"unsafe"
)

const setTimeout = 0xC0045706 // WDIOC_SETTIMEOUT

// watchdog is an armed watchdog device.
type watchdog struct {
	fd      int
	timeout time.Duration
	margin  time.Duration
	next    Instant // time of the next feed
}

// openWatchdog arms the device. It fails if the time until the deadline (left) is too short for the
// device's timeout.
func openWatchdog(cfg WatchdogConfig, left time.Duration) (*watchdog, error) {
	w := &watchdog{timeout: cfg.Timeout, margin: cfg.Margin}
	if left+w.margin <= w.timeout+w.period() {
		return nil, fmt.Errorf("the watchdog timeout of %s could expire later than the deadline (in %s) plus the margin of %s; configure a shorter timeout",
			w.timeout, left.Round(time.Millisecond), w.margin)
	}
	var err error
	// Open without blocking: a pipe that stands in for the device may have no reader.
	w.fd, err = syscall.Open(cfg.Device, syscall.O_WRONLY|syscall.O_APPEND|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("could not open watchdog: %w", &os.PathError{Op: "open", Path: cfg.Device, Err: err})
	}
	seconds := int32(cfg.Timeout / time.Second)                                                                     //nolint:gosec // a small number of seconds
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(w.fd), setTimeout, uintptr(unsafe.Pointer(&seconds))) //nolint:gosec // the kernel reads and writes the timeout through this pointer
	switch {
	case errno == 0 && time.Duration(seconds)*time.Second > cfg.Timeout:
		w.close()
		return nil, fmt.Errorf("the watchdog device set its timeout to %ds instead of %s; configure a timeout that the device supports", seconds, cfg.Timeout)
	case errno != 0 && !errors.Is(errno, syscall.ENOTTY): // a file or pipe that stands in for the device has no timeout
		w.close()
		return nil, fmt.Errorf("could not set watchdog timeout: %w", errno)
	}
	return w, nil
}

// period returns the interval at which the device is fed.
func (w *watchdog) period() time.Duration { return min(w.timeout/4, time.Second) }

// feed writes to the device if a write is due, and returns the time of the next write. Each write
// postpones the host reset by the device's timeout, so the writes stop as soon as another one could
// postpone the reset beyond the deadline plus the margin.
func (w *watchdog) feed(now, deadline Instant) Instant {
	if !w.next.Reached(now) {
		return w.next
	}
	w.next = now.Add(w.period())
	if !deadline.Add(w.margin - w.timeout).Reached(now) {
		_, _ = syscall.Write(w.fd, []byte{'.'}) // if the write fails, the device resets the host
	}
	return w.next
}

// close disarms the device by writing the magic character V, and closes it.
func (w *watchdog) close() {
	_, _ = syscall.Write(w.fd, []byte{'V'})
	_ = syscall.Close(w.fd)
}

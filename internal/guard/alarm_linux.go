package guard

import (
	"fmt"
	"os"
	"syscall"
	"unsafe"
)

const timerAbsolute = 1 // TFD_TIMER_ABSTIME

// alarm wakes the guard when either the boot clock or the wall clock reaches a given instant, even
// if the host was suspended or the wall clock was changed in the meantime.
type alarm struct {
	fired chan struct{}
	boot  *os.File
	wall  *os.File
	at    Instant
	armed bool // the alarm is set
}

func newAlarm() (*alarm, error) {
	a := &alarm{fired: make(chan struct{}, 1)}
	var err error
	if a.boot, err = a.openTimer(clockBoottime); err != nil {
		return nil, err
	}
	if a.wall, err = a.openTimer(clockRealtime); err != nil {
		_ = a.boot.Close() // nothing to flush
		return nil, err
	}
	return a, nil
}

func (a *alarm) openTimer(clock uintptr) (*os.File, error) {
	fd, _, errno := syscall.Syscall(syscall.SYS_TIMERFD_CREATE, clock, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if errno != 0 {
		return nil, fmt.Errorf("could not create timer: %w", errno)
	}
	file := os.NewFile(fd, "timer")
	go func() { // exits when the file is closed
		var count [8]byte
		for {
			if _, err := file.Read(count[:]); err != nil {
				return
			}
			select {
			case a.fired <- struct{}{}:
			default: // a wakeup is already pending
			}
		}
	}()
	return file, nil
}

// set arms the alarm for an instant, or disarms it.
func (a *alarm) set(at Instant, armed bool) {
	if armed == a.armed && (!armed || at == a.at) {
		return
	}
	a.at = at
	a.armed = armed
	if !armed {
		at = Instant{}
	} else {
		at = Instant{Boot: max(1, at.Boot), Wall: max(1, at.Wall)} // zero would disarm the timer
	}
	setTimer(a.boot, at.Boot)
	setTimer(a.wall, at.Wall)
}

func setTimer(timer *os.File, at int64) {
	spec := struct{ interval, value syscall.Timespec }{value: syscall.NsecToTimespec(at)}
	conn, err := timer.SyscallConn()
	if err != nil {
		return // the timer is closed
	}
	_ = conn.Control(func(fd uintptr) { // fails only if the file is closed
		_, _, errno := syscall.Syscall6(syscall.SYS_TIMERFD_SETTIME, fd, timerAbsolute, uintptr(unsafe.Pointer(&spec)), 0, 0, 0) //nolint:gosec // the kernel reads the time through this pointer
		if errno != 0 {
			panic("could not set timer: " + errno.Error()) // without the timer, the guard would miss the deadline
		}
	})
}

func (a *alarm) close() {
	_ = a.boot.Close() // nothing to flush
	_ = a.wall.Close()
}

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/test/testbed"
)

// disk is an ext4 file system on a loop device that holds the directory of one node.
type disk struct{ dir string }

// diskSize leaves room for a small database, its WAL and a second copy.
const diskSize = "1G"

func (d disk) image() string   { return d.dir + ".img" }
func (d disk) ballast() string { return filepath.Join(d.dir, "ballast") }

// create moves the node's directory, which may not exist yet, onto a new disk.
func (d disk) create(ctx context.Context) error {
	account, err := testbed.ServerAccount()
	if err == nil {
		err = os.MkdirAll(d.dir, 0o700)
	}
	if err == nil {
		err = command(ctx, "mkfs.ext4", "-q", "-m", "0", "-d", d.dir, d.image(), diskSize)
	}
	if err == nil {
		err = d.mount(ctx)
	}
	if err == nil {
		err = account.Own(d.dir)
	}
	return err
}

func (d disk) mount(ctx context.Context) error {
	return command(ctx, "mount", "-o", "loop", d.image(), d.dir)
}

func (d disk) unmount(ctx context.Context) error { return command(ctx, "umount", d.dir) }
func (d disk) freeze(ctx context.Context) error  { return command(ctx, "fsfreeze", "-f", d.dir) }
func (d disk) thaw(ctx context.Context) error    { return command(ctx, "fsfreeze", "-u", d.dir) }
func (d disk) sync(ctx context.Context) error    { return command(ctx, "sync", "-f", d.dir) }

// fail makes every read and write fail with EIO until the disk is mounted again.
func (d disk) fail() error {
	const shutdown, flushLog = 0x8004587d, 1 // EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_LOGFLUSH
	dir, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.IoctlSetPointerInt(int(dir.Fd()), shutdown, flushLog), dir.Close())
}

// fill takes all free space, until the ballast is removed.
func (d disk) fill(ctx context.Context) error {
	const rest = 4 << 20 // The servers are writing too.
	free, _, err := durable.Space(d.dir)
	if err == nil {
		err = command(ctx, "fallocate", "-l", strconv.FormatUint(free-rest, 10), d.ballast())
	}
	if err != nil {
		return err
	}
	file, err := os.OpenFile(d.ballast(), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	for block := make([]byte, 4096); err == nil; {
		_, err = file.Write(block)
	}
	if errors.Is(err, syscall.ENOSPC) {
		err = nil
	}
	return errors.Join(err, file.Close())
}

func command(ctx context.Context, name string, args ...string) error {
	if out, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil { //nolint:gosec // a system command
		return fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return nil
}

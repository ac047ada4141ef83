package pgdirs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// Layout of the shared memory structures that PostgreSQL uses to clean up after a killed server, on
// 64-bit platforms. See pg_shmem.h and dsm.c.
const (
	ownerSize      = 56         // size of PGShmemHeader, the data directory interlock segment
	ownerControl   = 24         // offset of the DSM control segment's handle in that header
	controlMagic   = 0x9a503d32 // magic number of the DSM control segment
	controlCount   = 4
	controlItems   = 16
	controlItem    = 40 // size of an item, which starts with a segment handle
	dynamicSegment = "/dev/shm/PostgreSQL.%d"
)

// removeSegment removes a server's shared memory, given the ID of its System V segment. It does
// nothing if the segment no longer exists or now belongs to another process.
func removeSegment(id int) error {
	var now unix.SysvShmDesc
	_, err := unix.SysvShmCtl(id, unix.IPC_STAT, &now)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EIDRM) || err == nil && (now.Segsz != ownerSize || now.Nattch > 0) {
		return nil
	}
	if err != nil {
		return err
	}
	owner, err := unix.SysvShmAttach(id, 0, unix.SHM_RDONLY)
	if err != nil {
		return err
	}
	control := binary.NativeEndian.Uint32(owner[ownerControl:])
	err = errors.Join(removeDynamic(control), unix.SysvShmDetach(owner))
	_, removed := unix.SysvShmCtl(id, unix.IPC_RMID, nil)
	return errors.Join(err, removed)
}

// removeDynamic removes a DSM control segment and all the segments that it lists.
func removeDynamic(control uint32) error {
	path := fmt.Sprintf(dynamicSegment, control)
	list, err := os.ReadFile(path) //nolint:gosec // a fixed path with a numeric suffix
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the server uses another DSM implementation
	}
	if err != nil {
		return err
	}
	if len(list) > controlItems && binary.NativeEndian.Uint32(list) == controlMagic {
		items := list[controlItems:]
		for range min(int(binary.NativeEndian.Uint32(list[controlCount:])), len(items)/controlItem) {
			err = errors.Join(err, removeIfThere(fmt.Sprintf(dynamicSegment, binary.NativeEndian.Uint32(items))))
			items = items[controlItem:]
		}
	}
	return errors.Join(err, removeIfThere(path))
}

func removeIfThere(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/pghad/pghad/internal/test/testbed"
)

// diskSize is the size of a node's disk. It is enough for a small database, its WAL and a second
// copy of the data. Each promotion adds a 16 MiB WAL segment, which remains until it is older than
// the WAL that the server retains.
const diskSize = 1 << 30

// ballast is the name of the file that fills a disk.
const ballast = "ballast"

// mountDisk mounts a small tmpfs on the directory of a node that has not started yet.
func mountDisk(cluster *testbed.Cluster, name string) (dir string, err error) {
	config, err := cluster.ConfigFile(name)
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(config) //nolint:gosec // the cluster's own file
	if err != nil {
		return "", fmt.Errorf("create a disk for node %s: %w", name, err)
	}
	dir = filepath.Dir(config)
	account, err := testbed.ServerAccount()
	if err != nil {
		return "", err
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", syscall.MS_NOSUID|syscall.MS_NODEV, fmt.Sprintf("size=%d,mode=700", diskSize)); err != nil {
		return "", fmt.Errorf("mount a small disk for node %s: %w", name, err)
	}
	// The mount hides the files that NewCluster created, so create them again.
	err = errors.Join(account.Own(dir), account.MakeDir(filepath.Join(dir, "run")), os.WriteFile(config, text, 0o600))
	for _, log := range []string{"pghad.log", "postgres.log"} {
		err = errors.Join(err, mountLog(account, dir+"-"+log, filepath.Join(dir, log)))
	}
	if err != nil {
		return "", fmt.Errorf("create a disk for node %s: %w", name, err)
	}
	return dir, nil
}

// mountLog bind-mounts a log file from another file system, so that logging continues while the
// disk is full.
func mountLog(account testbed.Account, kept, seen string) error {
	for _, path := range []string{kept, seen} {
		if err := errors.Join(os.WriteFile(path, nil, 0o600), account.Own(path)); err != nil {
			return err
		}
	}
	return syscall.Mount(kept, seen, "", syscall.MS_BIND, "")
}

// fill uses up all free space on a node's disk.
func (f *environment) fill(name string) error {
	dir := f.disks[name]
	var free syscall.Statfs_t
	if err := syscall.Statfs(dir, &free); err != nil {
		return fmt.Errorf("fill the disk of %s: %w", name, err)
	}
	file, err := os.Create(filepath.Join(dir, ballast)) //nolint:gosec // our own directory
	if err != nil {
		return fmt.Errorf("fill the disk of %s: %w", name, err)
	}
	// Other processes are writing too, so halve the allocation after each ENOSPC.
	size := int64(free.Bavail) * free.Bsize //nolint:gosec // cannot overflow
	for at := int64(0); size >= free.Bsize; {
		if err = syscall.Fallocate(int(file.Fd()), 0, at, size); errors.Is(err, syscall.ENOSPC) { //nolint:gosec // a file descriptor fits
			size /= 2
			continue
		}
		if err != nil {
			break
		}
		at += size
	}
	if errors.Is(err, syscall.ENOSPC) {
		err = nil
	}
	return errors.Join(err, file.Close())
}

// empty frees the space that fill allocated, if any.
func (f *environment) empty(name string) error {
	dir, own := f.disks[name]
	if !own {
		return nil
	}
	if err := os.Remove(filepath.Join(dir, ballast)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("free space on the disk of %s: %w", name, err)
	}
	return nil
}

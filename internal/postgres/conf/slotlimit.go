package conf

// slotLimit is the parameter that limits the WAL retained by replication slots. PostgreSQL's
// default is unlimited, so the slot of one unavailable node would fill the disks of all others.
const slotLimit = "max_slot_wal_keep_size"

// slotLimitFor returns the limit in MB for a file system of the given size in bytes. The limit is a
// fifth of the size, raised to 1 GB if necessary, but never more than a third of the size.
func slotLimitFor(size uint64) uint64 {
	const gigabyte = 1 << 30
	return max(1, min(max(size/5, gigabyte), size/3)>>20)
}

package config

import (
	"maps"
	"os"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/procfs"
)

// SizeDefaults returns the value of postgres.defaults for a host with the given bytes of memory and
// disk. No value is below PostgreSQL's own default, except for the estimate of the cache.
func SizeDefaults(memory, disk uint64) map[string]string {
	const mb, gb = 1 << 20, 1 << 30
	size := func(least, wanted, most uint64) string {
		return strconv.FormatUint(max(least, min(wanted, most))/mb, 10) + "MB"
	}
	return map[string]string{
		"shared_buffers":       size(128*mb, memory/4, 32*gb),
		"effective_cache_size": size(128*mb, memory/4*3, memory),
		"maintenance_work_mem": size(64*mb, memory/16, gb),
		"max_wal_size":         size(gb, min(memory/4, disk/20), 8*gb),
	}
}

// FittedDefaults returns postgres.defaults. If the host has shrunk so much that shared_buffers would
// take half of its memory, the memory settings are computed again, so that the server still starts.
func (p Postgres) FittedDefaults() map[string]string {
	buffers, err := strconv.ParseUint(strings.TrimSuffix(p.Defaults["shared_buffers"], "MB"), 10, 32)
	if err != nil {
		return p.Defaults
	}
	memory := procfs.Memory(os.DirFS("/"))
	if memory == 0 || buffers<<20 < memory/2 {
		return p.Defaults
	}
	fitted := maps.Clone(p.Defaults)
	smaller := SizeDefaults(memory, 0)
	delete(smaller, "max_wal_size")
	maps.Copy(fitted, smaller)
	return fitted
}

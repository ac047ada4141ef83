package memory

import (
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
)

// keys holds a cluster's data, sorted by key. Values are never modified in place.
type keys []dcs.KV

func (k keys) find(key string) (at int, found bool) {
	return slices.BinarySearchFunc(k, key, func(kv dcs.KV, key string) int { return strings.Compare(kv.Key, key) })
}

func (k keys) get(key string) (dcs.KV, bool) {
	at, found := k.find(key)
	if !found {
		return dcs.KV{}, false
	}
	return k[at], true
}

func (k *keys) put(kv dcs.KV) {
	at, found := k.find(kv.Key)
	if !found {
		*k = slices.Insert(*k, at, kv)
		return
	}
	(*k)[at] = kv
}

// remove deletes a key if it exists.
func (k *keys) remove(key string) (existed bool) {
	at, found := k.find(key)
	if found {
		*k = slices.Delete(*k, at, at+1)
	}
	return found
}

// under returns copies of the keys that start with prefix.
func (k keys) under(prefix string) []dcs.KV {
	first, _ := k.find(prefix)
	last := first
	size := 0
	for last < len(k) && strings.HasPrefix(k[last].Key, prefix) {
		size += len(k[last].Value)
		last++
	}
	if first == last {
		return nil
	}
	kvs := slices.Clone(k[first:last])
	values := make([]byte, 0, size) // copy all values into one allocation
	for n := range kvs {
		if kvs[n].Value != nil {
			begin := len(values)
			values = append(values, kvs[n].Value...)
			kvs[n].Value = values[begin:len(values):len(values)]
		}
	}
	return kvs
}

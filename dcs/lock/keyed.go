package lock

import (
	"slices"
	"sort"
)

// keyed is an item that belongs to one lock.
type keyed interface {
	comparable
	lockKey() string
}

func (ls *Lease) lockKey() string      { return ls.key }
func (a *acquisition) lockKey() string { return a.key }
func (o leak) lockKey() string         { return o.key }

// keyedList holds items sorted by lock key, and in insertion order for each key. Lookups stay fast
// with thousands of locks, and unlike a map it iterates in a deterministic order.
type keyedList[T keyed] []T

// bounds returns the index range of the items for key.
func (list keyedList[T]) bounds(key string) (from, to int) {
	from = sort.Search(len(list), func(i int) bool { return list[i].lockKey() >= key })
	to = from
	for to < len(list) && list[to].lockKey() == key {
		to++
	}
	return from, to
}

// find returns a copy of the items for key.
func (list keyedList[T]) find(key string) []T {
	from, to := list.bounds(key)
	return slices.Clone(list[from:to])
}

func (list keyedList[T]) contains(item T) bool {
	return slices.Contains(list.find(item.lockKey()), item)
}

func (list *keyedList[T]) add(item T) {
	_, to := list.bounds(item.lockKey())
	*list = slices.Insert(*list, to, item)
}

func (list *keyedList[T]) remove(item T) {
	from, to := list.bounds(item.lockKey())
	if i := slices.Index((*list)[from:to], item); i >= 0 {
		*list = slices.Delete(*list, from+i, from+i+1)
	}
}

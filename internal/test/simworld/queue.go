package simworld

import "time"

// eventQueue is a heap of items ordered by due time, then by insertion order. Simulations are mostly
// bound by memory latency, so it is a 4-ary heap that stores the keys next to the pointers. The
// zero value is an empty queue.
type eventQueue[T any] struct {
	heap []queueEntry[T]
	last uint64 // sequence number of the last push
}

type queueEntry[T any] struct {
	due time.Duration
	seq uint64
	it  *T
}

func (a *queueEntry[T]) before(b *queueEntry[T]) bool {
	return a.due < b.due || a.due == b.due && a.seq < b.seq
}

// Len returns the number of items.
func (q *eventQueue[T]) Len() int { return len(q.heap) }

// Next returns the due time of the first item. The queue must not be empty.
func (q *eventQueue[T]) Next() time.Duration { return q.heap[0].due }

// Peek returns the first item without removing it. The queue must not be empty.
func (q *eventQueue[T]) Peek() *T { return q.heap[0].it }

// Push adds an item after all items with the same due time.
func (q *eventQueue[T]) Push(due time.Duration, it *T) {
	q.last++
	q.push(queueEntry[T]{due, q.last, it})
}

func (q *eventQueue[T]) push(e queueEntry[T]) {
	q.heap = append(q.heap, e)
	h := q.heap
	at := len(h) - 1
	for at > 0 {
		above := (at - 1) / 4
		if !e.before(&h[above]) {
			break
		}
		h[at], h[above] = h[above], e
		at = above
	}
}

// Pop removes and returns the first item. The queue must not be empty.
func (q *eventQueue[T]) Pop() *T {
	h := q.heap
	first, last := h[0].it, h[len(h)-1]
	h[len(h)-1] = queueEntry[T]{}
	h = h[:len(h)-1]
	q.heap = h
	if len(h) == 0 {
		return first
	}
	at := 0
	for {
		next := 4*at + 1
		if next >= len(h) {
			break
		}
		for other := next + 1; other < min(4*at+5, len(h)); other++ {
			if h[other].before(&h[next]) {
				next = other
			}
		}
		if !h[next].before(&last) {
			break
		}
		h[at] = h[next]
		at = next
	}
	h[at] = last
	return first
}

// Reorder assigns new due times to all items. Items with equal due times keep their insertion
// order.
func (q *eventQueue[T]) Reorder(due func(it *T) time.Duration) {
	old := q.heap
	q.heap = make([]queueEntry[T], 0, cap(old))
	for _, e := range old {
		q.push(queueEntry[T]{due(e.it), e.seq, e.it})
	}
}

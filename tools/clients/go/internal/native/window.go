package native

import "quoin/internal/wire"

// window holds the writes of a session that are sent, in doubt or rejected.
type window struct {
	// slots[i] is the write with the number oldest+i, or nil if that has ended. slots[0] is never nil.
	slots  []*call
	oldest uint64
}

// len returns the distance from the oldest write to the next one.
func (w *window) len() int { return len(w.slots) }

// push adds the write with the next number.
func (w *window) push(k *call) {
	if len(w.slots) == 0 {
		w.oldest = wire.NumberOf(k.id)
	}
	w.slots = append(w.slots, k)
}

// find returns the write that has a ticket, or nil.
func (w *window) find(ticket uint64) *call {
	number := wire.NumberOf(ticket)
	if number < w.oldest || number >= w.oldest+uint64(len(w.slots)) {
		return nil
	}
	return w.slots[number-w.oldest]
}

func (w *window) remove(k *call) {
	w.slots[wire.NumberOf(k.id)-w.oldest] = nil
	if len(w.slots) == 1 {
		// A lone caller reuses the memory.
		w.slots = w.slots[:0]
	}
	for len(w.slots) > 0 && w.slots[0] == nil {
		w.slots = w.slots[1:]
		w.oldest++
	}
}

// writes returns the writes in their order. The result stays valid while the window changes.
func (w *window) writes() []*call {
	var writes []*call
	for _, k := range w.slots {
		if k != nil {
			writes = append(writes, k)
		}
	}
	return writes
}

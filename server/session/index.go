package session

// An Index is a compact hash index over records that the caller stores in a slice or an array. It maps
// the hash of a key to the record's position. It takes about 8 bytes for each record, while a map would need
// a second copy of the key.

// Index is a hash table of positions with linear probing. Positions are greater than 0. The
// zero value is empty. It isn't safe for concurrent use.
type Index struct {
	slots []uint32 // 0 marks an empty slot; the length is a power of two
	count int
}

// Len returns the number of records in the Index.
func (x *Index) Len() int { return x.count }

// Find returns the position of the record that has the given hash and for which match returns true. It
// returns 0 if there is no such record.
func (x *Index) Find(hash uint64, match func(position uint32) bool) uint32 {
	if x.count == 0 {
		return 0
	}
	for i := x.homeSlot(hash); ; i = x.nextSlot(i) {
		p := x.slots[i]
		if p == 0 || match(p) {
			return p
		}
	}
}

// Put adds a record's position under the given hash. hashOf must return the hash of the record at any
// position already in the Index. It is called when the table grows.
func (x *Index) Put(position uint32, hash uint64, hashOf func(position uint32) uint64) {
	if 3*(x.count+1) > 2*len(x.slots) {
		old := x.slots
		x.slots = make([]uint32, max(2*len(old), 8))
		for _, p := range old {
			if p != 0 {
				x.insert(p, hashOf(p))
			}
		}
	}
	x.insert(position, hash)
	x.count++
}

// Remove removes a record's position from the Index. It does nothing if the position isn't in the Index.
func (x *Index) Remove(position uint32, hash uint64, hashOf func(position uint32) uint64) {
	if x.count == 0 {
		return
	}
	i := x.homeSlot(hash)
	for x.slots[i] != position {
		if x.slots[i] == 0 {
			return
		}
		i = x.nextSlot(i)
	}
	x.count--
	// Shift later entries back into the freed slot, because Find stops at an empty slot.
	for j := x.nextSlot(i); x.slots[j] != 0; j = x.nextSlot(j) {
		home := x.homeSlot(hashOf(x.slots[j]))
		if mask := uint64(len(x.slots) - 1); (j-home)&mask >= (j-i)&mask {
			x.slots[i] = x.slots[j]
			i = j
		}
	}
	x.slots[i] = 0
}

// Move updates the Index after the caller has moved a record from one position to another. The Index must
// contain the position from.
func (x *Index) Move(from, to uint32, hash uint64) {
	i := x.homeSlot(hash)
	for x.slots[i] != from {
		i = x.nextSlot(i)
	}
	x.slots[i] = to
}

func (x *Index) insert(position uint32, hash uint64) {
	i := x.homeSlot(hash)
	for x.slots[i] != 0 {
		i = x.nextSlot(i)
	}
	x.slots[i] = position
}

// homeSlot returns the first slot to probe for a hash. It ignores the lowest bits, which the caller may have
// used to select a shard.
func (x *Index) homeSlot(hash uint64) uint64 { return hash >> 16 & uint64(len(x.slots)-1) }

func (x *Index) nextSlot(i uint64) uint64 { return (i + 1) & uint64(len(x.slots)-1) }

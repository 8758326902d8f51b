package session

import (
	"testing"

	"pgregory.net/rapid"
)

// The test gives many entries the same hash, to cause collisions.
func TestIndexMatchesMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var x Index
		hashes := map[uint32]uint64{} // by position, for all positions in the index
		hashOf := func(p uint32) uint64 { return hashes[p] }
		for range rapid.IntRange(0, 300).Draw(t, "steps") {
			p := rapid.Uint32Range(1, 60).Draw(t, "position")
			hash := uint64(p%uint32(rapid.IntRange(1, 40).Draw(t, "hashes"))) << 16
			known, exists := hashes[p]
			switch {
			case !exists:
				hashes[p] = hash
				x.Put(p, hash, hashOf)
			case rapid.Bool().Draw(t, "remove"):
				x.Remove(p, known, hashOf)
				delete(hashes, p)
			default:
				free := uint32(61) // no other position is above 60
				x.Move(p, free, known)
				x.Move(free, p, known)
			}
			if x.Len() != len(hashes) {
				t.Fatalf("Len is %d, want %d", x.Len(), len(hashes))
			}
			for p := range uint32(61) {
				hash, exists := hashes[p]
				got := x.Find(hash, func(q uint32) bool { return q == p })
				if (got == p) != (exists && p != 0) && p != 0 {
					t.Fatalf("Find(%d) is %d, there: %v", p, got, exists)
				}
			}
		}
	})
}

package client

import (
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// pickByFreeCapacity returns the index of one of candidates, which must not be empty. It draws two at random, and
// picks one of them with a probability in proportion to its free capacity.
//
// Always taking the emptier server would be worse. The loads can be hours old, and all clients of a hung
// server have nearly the same list, so they would all move to the same server (see TestChooseDoesNotHerd).
func pickByFreeCapacity(rnd *rand.Rand, candidates []wire.ServerHint) int {
	n := len(candidates)
	if n == 1 {
		return 0
	}
	i, j := rnd.IntN(n), rnd.IntN(n-1)
	if j >= i {
		j++
	}
	a, b := freeCapacityPercent(candidates[i]), freeCapacityPercent(candidates[j])
	if rnd.IntN(a+b) < a {
		return i
	}
	return j
}

// freeCapacityPercent returns the free capacity of a server in percent. It is at least 1, so that a full server
// can still be chosen.
func freeCapacityPercent(h wire.ServerHint) int { return 101 - min(max(h.Load, 0), 100) }

// jitteredBackoff returns how long to wait before retry number n, which counts from 0. The wait is random,
// and below both minimum × 2^n and maximum. This is "full jitter" (AWS Architecture Blog, 2015), which
// spreads clients better than other forms of jitter.
func jitteredBackoff(rnd *rand.Rand, minimum, maximum time.Duration, n int) time.Duration {
	ceiling := maximum
	if n < 62 && minimum <= maximum>>n {
		ceiling = minimum << n
	}
	if ceiling <= 0 {
		return 0
	}
	return time.Duration(rnd.Int64N(int64(ceiling)))
}

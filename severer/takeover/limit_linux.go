package takeover

import (
	"fmt"
	"time"
)

// maxInterruption is how long this process may keep an application from working. It leaves half a second for dying, so
// that no application stands still for over 2 s.
const maxInterruption = 1500 * time.Millisecond

// finishOrDie calls a function that keeps an application from working. The kernel kills this process unless the
// function returns within maxInterruption.
func finishOrDie(f func() error) error {
	killer, err := newKillTimer()
	if err != nil {
		return fmt.Errorf("limit the interruption of the server: %w", err)
	}
	defer killer.Close()
	killer.Reset(maxInterruption)
	return f()
}

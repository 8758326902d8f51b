package hungprocess

import (
	"slices"
	"time"
)

// stopCheckTTL is how long a StopCheck reuses its list of a pod's open files.
const stopCheckTTL = 2 * time.Second

// StopCheck finds out whether a signal has stopped an application. The zero value is ready to use.
type StopCheck struct {
	isStopped bool
	listedAt  time.Time
}

// IsStopped reports whether all processes with one of the listening sockets are stopped. It returns false if
// processes is nil, or can't be read.
func (c *StopCheck) IsStopped(processes Processes, listenerInodes []uint32, now time.Time) bool {
	if processes == nil || !processes.IsAnyStopped() {
		*c = StopCheck{}
	} else if now.Sub(c.listedAt) >= stopCheckTTL {
		all, err := processes.List() // the caller of Detector.Check logs the error
		listeners := slices.DeleteFunc(slices.Clone(all), func(p Process) bool {
			return !slices.ContainsFunc(p.SocketInodes, func(inode uint32) bool { return slices.Contains(listenerInodes, inode) })
		})
		*c = StopCheck{err == nil && len(listeners) > 0 && !slices.ContainsFunc(listeners, func(p Process) bool { return !p.IsStopped }), now}
	}
	return c.isStopped
}

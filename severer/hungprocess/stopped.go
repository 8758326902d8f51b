package hungprocess

import (
	"slices"
	"time"
)

// stopCheckTTL is how long a StopCheck reuses its list of a pod's open files. A long list takes long to read, so
// it lasts for at least ttlPerSocket for each of its sockets.
const stopCheckTTL, ttlPerSocket = 2 * time.Second, 2 * time.Millisecond

// StopCheck finds out whether a signal has stopped an application. The zero value is ready to use.
type StopCheck struct {
	isStopped bool
	expiresAt time.Time
}

// IsStopped reports whether all processes with one of the listening sockets are stopped. It returns false if
// processes is nil, or can't be read.
func (c *StopCheck) IsStopped(processes Processes, listenerInodes []uint32, now time.Time) bool {
	if processes == nil || !processes.IsAnyStopped() {
		*c = StopCheck{}
	} else if !now.Before(c.expiresAt) {
		all, err := processes.List() // the caller of Detector.Check logs the error
		listeners := slices.DeleteFunc(slices.Clone(all), func(p Process) bool {
			return !slices.ContainsFunc(p.SocketInodes, func(inode uint32) bool { return slices.Contains(listenerInodes, inode) })
		})
		c.isStopped = err == nil && len(listeners) > 0 && !slices.ContainsFunc(listeners, func(p Process) bool { return !p.IsStopped })
		var ttl time.Duration
		for _, p := range all {
			ttl += time.Duration(len(p.SocketInodes)) * ttlPerSocket
		}
		c.expiresAt = now.Add(max(stopCheckTTL, ttl))
	}
	return c.isStopped
}

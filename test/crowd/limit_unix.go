//go:build unix

package crowd

import "golang.org/x/sys/unix"

// openFileLimit returns how many files this process can have open. Go raises the soft limit to the hard
// limit when it starts.
func openFileLimit() (limit uint64, known bool) {
	var r unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &r); err != nil {
		return 0, false
	}
	return uint64(r.Cur), true //nolint:unconvert // signed on FreeBSD
}

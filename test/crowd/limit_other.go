//go:build !unix

package crowd

// openFileLimit returns false, because this system has no such limit.
func openFileLimit() (limit uint64, known bool) { return 0, false }

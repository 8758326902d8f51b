//go:build !unix

package crowd

// openFiles returns false, because this system has no such limit.
func openFiles() (limit uint64, known bool) { return 0, false }

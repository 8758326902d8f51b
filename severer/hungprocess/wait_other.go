//go:build !linux

package hungprocess

func isTCPSocket(string) bool { return false }

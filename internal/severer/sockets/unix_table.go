package sockets

import (
	"bufio"
	"io"
	"strings"
)

// UnixServer counts the connections to one Unix socket.
type UnixServer struct{ Accepted, Queued int }

// parseUnixTable reads /proc/net/unix, and returns the servers by their paths. The server's end of a connection has
// the path of its listener. The kernel doesn't escape paths, so a line that fits no socket is skipped.
//
// Package procfs would keep all lines in memory, and a proxy can have one for each of its clients.
func parseUnixTable(r io.Reader) (map[string]UnixServer, error) {
	const (
		typeColumn, stateColumn, pathColumn = 4, 5, 7
		stream, connecting, connected       = "0001", "02", "03"
	)
	servers, lines := map[string]UnixServer{}, bufio.NewScanner(r)
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if len(fields) <= pathColumn || fields[typeColumn] != stream {
			continue
		}
		path := strings.Join(fields[pathColumn:], " ")
		server := servers[path]
		switch fields[stateColumn] {
		case connecting:
			server.Queued++
		case connected:
			server.Accepted++
		}
		servers[path] = server
	}
	return servers, lines.Err()
}

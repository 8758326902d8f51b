package sockets

import (
	"maps"
	"strings"
	"testing"
)

const unixTable = `Num       RefCount Protocol Flags    Type St Inode Path
0000000000000000: 00000002 00000000 00010000 0001 01 7001 /run/my app
0000000000000000: 00000003 00000000 00000000 0001 03 7002 /run/my app
0000000000000000: 00000003 00000000 00000000 0001 02     0 /run/my app
0000000000000000: 00000003 00000000 00000000 0001 03 7003
0000000000000000: 00000003 00000000 00000000 0002 03 7004 /run/datagrams
0000000000000000: 00000003 00000000 00000000 0001 03 7005 @two
lines
`

func TestUnixTableCountsTheServersEndsOfStreams(t *testing.T) {
	want := map[string]UnixServer{"/run/my app": {Accepted: 1, Queued: 1}, "@two": {Accepted: 1}}
	if got, err := parseUnixTable(strings.NewReader(unixTable)); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v (%v), want %v", got, err, want)
	}
}

func FuzzParseUnixTable(f *testing.F) {
	f.Add(unixTable)
	f.Fuzz(func(t *testing.T, table string) {
		servers, _ := parseUnixTable(strings.NewReader(table))
		conns := 0
		for _, s := range servers {
			conns += s.Accepted + s.Queued
		}
		if lines := strings.Count(table, "\n") + 1; conns > lines {
			t.Errorf("got %d connections from %d lines", conns, lines)
		}
	})
}

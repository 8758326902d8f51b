package prober

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
)

// replayConn is a connection that returns fixed bytes and discards writes.
type replayConn struct {
	net.Conn
	io.Reader
}

func (s replayConn) Read(b []byte) (int, error) { return s.Reader.Read(b) }

func (replayConn) Write(b []byte) (int, error) { return len(b), nil }

func TestOnlyErrorsThatAllClientsGetAreFailures(t *testing.T) {
	for name, c := range map[string]struct {
		err       error
		isFailure bool
	}{
		"MySQL shuts down":               {errorFromMySQLPacket([]byte("\xff\x1d\x04#08S01Server shutdown in progress")), true},
		"MySQL has too many connections": {errorFromMySQLPacket([]byte("\xff\x10\x04Too many connections")), false},
		"PostgreSQL recovers":            {errorFromPostgreSQLResponse([]byte("E\x00\x00\x00MSFATAL\x00C57P03\x00Min recovery mode\x00\x00")), true},
		"PostgreSQL sends half a header": {errorFromPostgreSQLResponse([]byte("E\x00")), false},
	} {
		if _, isFailure := errors.AsType[*ApplicationError](c.err); isFailure != c.isFailure || c.err == nil {
			t.Errorf("%s: got %#v, want a failure: %v", name, c.err, c.isFailure)
		}
	}
}

// This test only fuzzes the parser. The tests in test/databases probe real databases.
func FuzzMySQL(f *testing.F) {
	greeting := "\x0a9.6.0\x00\x01\x00\x00\x00saltsalt\x00\xff\xff\xff\x02\x00\xff\xdf\x15" + "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00moresaltsalt\x00caching_sha2_password\x00"
	greetingPacket := string([]byte{byte(len(greeting)), 0, 0, 0}) + greeting
	f.Add([]byte(greetingPacket + "\x07\x00\x00\x02\x00\x00\x00\x02\x00\x00\x00"))
	f.Add([]byte(greetingPacket + "\x01\x00\x00\x02\xfe\x07\x00\x00\x04\x00\x00\x00\x02\x00\x00\x00"))
	f.Add([]byte("\x05\x00\x00\x00\xffj\x04No"))
	f.Fuzz(func(t *testing.T, sent []byte) {
		ask, err := (&MySQLProbe{}).Open(t.Context(), replayConn{Reader: bytes.NewReader(sent)})
		if err != nil {
			t.Fatal(err)
		}
		if err := ask(t.Context()); err == nil && !bytes.HasPrefix(sent[4:], []byte{10}) {
			t.Errorf("accepted %q, which has no greeting", sent)
		}
	})
}

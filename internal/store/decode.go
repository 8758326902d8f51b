package store

import (
	"bytes"
	"strconv"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// readSession reads a record that appendSession has written. It returns false for a record that
// encoding/json must read, for example because it contains escapes or attributes. Otherwise the
// result is the same, in a fraction of the time. Each server reads the records of all servers.
//
// Texts that are equal to those in s aren't copied again.
func readSession(b []byte, s *record.Session) bool {
	f := fields{rest: b}
	server := f.text(`{"server":"`, s.Server)
	if len(f.rest) == len(b) {
		return false
	}
	read := record.Session{
		Server: server, Incarnation: f.text(`,"incarnation":"`, s.Incarnation), Principal: f.text(`,"principal":"`, s.Principal),
		Offline: f.has(`,"offline":true`),
		Since:   f.number(`,"since":`), LastSeen: f.number(`,"lastSeen":`), Interval: f.number(`,"interval":`),
	}
	if string(f.rest) != "}" {
		return false
	}
	*s = read
	return true
}

// fields are the fields of a JSON object that aren't read yet. A field that is missing has the zero
// value. A field that can't be read stays in rest.
type fields struct{ rest []byte }

func (f *fields) has(name string) bool {
	rest, ok := bytes.CutPrefix(f.rest, []byte(name))
	f.rest = rest
	return ok
}

// text returns a field, which is probably equal to like.
func (f *fields) text(name, like string) string {
	value, ok := bytes.CutPrefix(f.rest, []byte(name))
	if !ok {
		return ""
	}
	for i, c := range value {
		switch {
		case c == '"':
			f.rest = value[i+1:]
			if string(value[:i]) == like {
				return like
			}
			return string(value[:i])
		case c < ' ' || c > '~' || c == '\\':
			return ""
		}
	}
	return ""
}

func (f *fields) number(name string) int64 {
	value, ok := bytes.CutPrefix(f.rest, []byte(name))
	if !ok {
		return 0
	}
	n := 0
	for n < len(value) && value[n] >= '0' && value[n] <= '9' {
		n++
	}
	v, err := strconv.ParseInt(string(value[:n]), 10, 64)
	if err != nil || value[0] == '0' && n > 1 {
		return 0
	}
	f.rest = value[n:]
	return v
}

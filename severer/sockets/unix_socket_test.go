package sockets

import "testing"

func FuzzParseUnixSocket(f *testing.F) {
	f.Add([]byte("\x01\x01\x0a\x00inodcookie..\x08\x00\x00\x00\x00app\x08\x00\x03\x00peer"))
	f.Add([]byte("\x01\x01"))
	f.Fuzz(func(t *testing.T, message []byte) {
		if s, isUnixSocket, err := parseUnixSocket(message); isUnixSocket && (err != nil || s.Path == "") || 4*len(s.Callers) > len(message) {
			t.Errorf("got %+v and %v", s, err)
		}
	})
}

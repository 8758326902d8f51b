package store

import (
	"encoding/json"
	"strconv"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// appendSessionJSON appends what json.Marshal returns for a session. It takes a fraction of the time,
// because it doesn't use reflection.
func appendSessionJSON(b []byte, s *record.Session) []byte {
	b = appendJSONString(append(b, `{"server":`...), s.Server)
	b = appendJSONString(append(b, `,"incarnation":`...), s.Incarnation)
	if s.Principal != "" {
		b = appendJSONString(append(b, `,"principal":`...), s.Principal)
	}
	if s.Offline {
		b = append(b, `,"offline":true`...)
	}
	b = strconv.AppendInt(append(b, `,"since":`...), s.Since, 10)
	if s.LastSeen != 0 {
		b = strconv.AppendInt(append(b, `,"lastSeen":`...), s.LastSeen, 10)
	}
	b = strconv.AppendInt(append(b, `,"interval":`...), s.Interval, 10)
	if len(s.Attributes) > 0 {
		b = appendJSON(append(b, `,"attributes":`...), s.Attributes)
	}
	if s.Will != nil {
		b = appendJSON(append(b, `,"will":`...), s.Will)
	}
	return append(b, '}')
}

func appendJSONString(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&' {
			return appendJSON(b, s) // the string may need escapes
		}
	}
	return append(append(append(b, '"'), s...), '"')
}

func appendJSON(b []byte, v any) []byte {
	text, _ := json.Marshal(v) // never fails for strings, byte slices and maps of strings
	return append(b, text...)
}

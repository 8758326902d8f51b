package wire

import (
	"strings"
	"unicode/utf8"
)

// MaxClientIDBytes is the maximum length of a client ID, in bytes.
const MaxClientIDBytes = 512

// ValidClientID reports whether a client ID is 1 to MaxClientIDBytes bytes of UTF-8 without U+0000. MQTT
// requires valid UTF-8 [MQTT-1.5.4-1] and forbids U+0000 [MQTT-1.5.4-2].
func ValidClientID(id string) bool {
	return id != "" && len(id) <= MaxClientIDBytes && utf8.ValidString(id) && strings.IndexByte(id, 0) < 0
}

// EscapeClientID makes a client ID usable as one segment of a topic, a key in etcd or the path
// of a URL. Every byte except A-Z a-z 0-9 . _ : - becomes %XX.
func EscapeClientID(id string) string {
	n := 0
	for i := range len(id) {
		if !isUnreserved(id[i]) {
			n++
		}
	}
	if n == 0 {
		return id
	}
	const digits = "0123456789ABCDEF"
	var b strings.Builder
	b.Grow(len(id) + 2*n)
	for i := range len(id) {
		if c := id[i]; isUnreserved(c) {
			b.WriteByte(c)
		} else {
			b.Write([]byte{'%', digits[c>>4], digits[c&15]})
		}
	}
	return b.String()
}

// UnescapeClientID is the inverse of EscapeClientID. It accepts only the exact encoding that EscapeClientID
// produces, so that every client has exactly one etcd key and one topic.
func UnescapeClientID(segment string) (id string, ok bool) {
	id = segment
	if strings.IndexByte(segment, '%') >= 0 {
		b := make([]byte, 0, len(segment))
		for i := 0; i < len(segment); i++ {
			c := segment[i]
			if c == '%' {
				if i+2 >= len(segment) {
					return "", false
				}
				c = hexValue(segment[i+1])<<4 | hexValue(segment[i+2])
				i += 2
			}
			b = append(b, c)
		}
		id = string(b)
	}
	// Reject non-canonical encodings, such as lower-case hex digits and needless escapes.
	if !ValidClientID(id) || EscapeClientID(id) != segment {
		return "", false
	}
	return id, true
}

// isUnreserved reports whether a byte of a client ID needs no escaping. The set must not change, because
// records in etcd and in backups depend on it.
func isUnreserved(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	}
	return c == '.' || c == '_' || c == ':' || c == '-'
}

// hexValue returns the value of an upper-case hexadecimal digit. The result for any other byte is
// meaningless, but UnescapeClientID rejects such input afterwards.
func hexValue(c byte) byte {
	if c >= 'A' {
		return c - 'A' + 10
	}
	return c - '0'
}

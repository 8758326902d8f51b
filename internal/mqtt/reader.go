package mqtt

import (
	"bytes"
	"encoding/binary"
	"unicode/utf8"
)

// packetReader reads the fields of a packet. It keeps the first error in err, and returns zero values from
// then on.
type packetReader struct {
	unread []byte
	err    error
}

// failMalformed records that the bytes can't be parsed as a packet.
func (r *packetReader) failMalformed(format string, args ...any) {
	r.setError(malformedError(format, args...))
}

// failProtocolError records that the packet can be parsed, but the protocol forbids it.
func (r *packetReader) failProtocolError(format string, args ...any) {
	r.setError(protocolError(format, args...))
}

// setError keeps the first error, and discards the remaining bytes so that every loop over them ends.
func (r *packetReader) setError(err error) {
	if r.err == nil {
		r.err = err
	}
	r.unread = nil
}

func (r *packetReader) readBytes(n int, field string) []byte {
	if r.err != nil {
		return nil
	}
	if n > len(r.unread) {
		r.failMalformed("%s: %d bytes, where %d are left", field, n, len(r.unread))
		return nil
	}
	t := r.unread[:n:n]
	r.unread = r.unread[n:]
	return t
}

func (r *packetReader) readByte(field string) byte {
	if b := r.readBytes(1, field); b != nil {
		return b[0]
	}
	return 0
}

func (r *packetReader) readUint16(field string) uint16 {
	if b := r.readBytes(2, field); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (r *packetReader) readUint32(field string) uint32 {
	if b := r.readBytes(4, field); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// readBinary reads a byte string that is prefixed with its two-byte length.
func (r *packetReader) readBinary(field string) []byte {
	return r.readBytes(int(r.readUint16(field)), field)
}

// readString reads a valid UTF-8 string without U+0000 [MQTT-1.5.4-1] [MQTT-1.5.4-2].
func (r *packetReader) readString(field string) string {
	b := r.readBinary(field)
	if !utf8.Valid(b) || bytes.IndexByte(b, 0) >= 0 {
		r.failMalformed("%s is not UTF-8", field)
		return ""
	}
	return string(b)
}

func (r *packetReader) readVarint(field string) int {
	if r.err != nil {
		return 0
	}
	n, varintSize, err := decodeVarint(r.unread)
	if err != nil || varintSize == 0 || varintSize > 1 && r.unread[varintSize-1] == 0 {
		r.failMalformed("%s: not a variable byte integer", field) // in as few bytes as possible [MQTT-1.5.5-1]
		return 0
	}
	r.unread = r.unread[varintSize:]
	return n
}

// expectEnd returns the reader's error, or an error if bytes are left.
func (r *packetReader) expectEnd() error {
	if r.err == nil && len(r.unread) > 0 {
		r.failMalformed("%d bytes after the end", len(r.unread))
	}
	return r.err
}

// decodeVarint reads a variable byte integer (section 1.5.5). varintSize is 0 if b is too short.
func decodeVarint(b []byte) (n, varintSize int, err error) {
	for i := range min(len(b), 4) {
		n |= int(b[i]&0x7f) << (7 * i)
		if b[i] < 0x80 {
			return n, i + 1, nil
		}
	}
	if len(b) >= 4 {
		return 0, 0, malformedError("a length of more than four bytes")
	}
	return 0, 0, nil
}

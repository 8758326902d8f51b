package httpflow

import (
	"bytes"
	"strconv"
)

// maxBodyLength keeps the skipped bytes far below 2 GiB, where sequence numbers become ambiguous.
const maxBodyLength = 1 << 30

// part is the piece of a message that a stream expects next.
type part uint8

const (
	head part = iota
	chunkSize
	chunkEnd
	trailer
)

// stream finds the ends of the messages in one direction of a connection. It skips bodies, so a missed packet within a
// body does no harm. It parses chunked bodies itself, because net/http's reader would need all their bytes, and a
// goroutine.
type stream struct {
	// firstSeq is the sequence number of the first byte. next is the offset of the next byte to parse. While a body is
	// skipped, next is ahead of the bytes that have arrived.
	firstSeq uint32
	next     uint64
	expects  part
	// seen is the offset after the last byte that has arrived.
	seen uint64
	// partial has the beginning of the expected part, while the rest of that part is on its way.
	partial []byte
	// ends has the offsets at which messages end. flow.add removes each one when the matching message in the other
	// direction has ended too.
	ends []uint64
	// body gets the bodies. It is nil for the application's stream.
	body *bodyHasher
}

// headParser returns the length of the body that follows a head. An interim head doesn't end a message.
type headParser func(head []byte) (bodyLength int64, isInterim, ok bool)

// add adds a segment. It returns false if the stream can't be followed any more.
func (s *stream) add(seq uint32, data []byte, parse headParser) bool {
	// behind is how far the segment begins before next. If it is negative, bytes that need parsing were missed.
	behind := int32(s.firstSeq + uint32(s.next) - seq)
	if behind < 0 || uint64(behind) > s.next {
		return false
	}
	start := s.next - uint64(behind)
	s.seen = max(s.seen, start+uint64(len(data)))
	s.body.add(start, data)
	for s.next-start < uint64(len(data)) {
		text, isWhole := s.collect(data[s.next-start:])
		beginsWithLetter := text[0] >= 'A' && text[0] <= 'Z'
		if len(text) > MaxHeadSize || s.expects == head && !beginsWithLetter || isWhole && !s.advance(text, parse) {
			return false
		}
		s.body.add(start, data)
	}
	return true
}

func (s *stream) isWithinMessage() bool {
	return s.seen < s.next || s.expects != head || len(s.partial) > 0
}

// collect consumes data up to the end of the expected part, and returns what it has of that part.
func (s *stream) collect(data []byte) (text []byte, isWhole bool) {
	terminator, known := []byte("\n"), len(s.partial)
	if s.expects == head {
		terminator = []byte("\n\r\n")
	}
	text = data
	if known > 0 {
		text = append(s.partial, data...)
	}
	from := max(0, known-len(terminator))
	switch i := bytes.Index(text[from:], terminator); {
	case i >= 0:
		text, isWhole, s.partial = text[:from+i+len(terminator)], true, nil
	case known > 0:
		s.partial = text
	default:
		s.partial = bytes.Clone(text)
	}
	s.next += uint64(len(text) - known)
	return text, isWhole
}

// advance moves past a whole part, and past the bytes of the body that it announces.
func (s *stream) advance(text []byte, parse headParser) bool {
	switch s.expects {
	case head:
		length, isInterim, ok := parse(text)
		switch {
		case !ok, length == UntilClose, length > maxBodyLength:
			return false
		case length == Chunked:
			s.expects = chunkSize
		case !isInterim:
			s.body.expect(s.next, uint64(length), true)
			s.next += uint64(length)
			s.ends = append(s.ends, s.next)
		}
		return true
	// Programs disagree about chunk extensions. ParseUint rejects them, so the connection loses its proof.
	case chunkSize:
		size, err := strconv.ParseUint(string(bytes.TrimSuffix(text, []byte("\r\n"))), 16, 64)
		s.body.expect(s.next, size, size == 0)
		s.next, s.expects = s.next+size, chunkEnd
		if size == 0 {
			s.expects = trailer
		}
		return err == nil && size <= maxBodyLength
	case chunkEnd:
		s.expects = chunkSize
		return string(text) == "\r\n"
	default:
		if string(text) == "\r\n" {
			s.expects, s.ends = head, append(s.ends, s.next)
		}
		return isPlainLine(text)
	}
}

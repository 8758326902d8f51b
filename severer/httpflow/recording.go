package httpflow

// maxRecordingSize is over twice of what a client usually sends before it waits for an acknowledgement.
const maxRecordingSize = 32 << 10

// Recording keeps the data that a client sends on one connection, up to the first gap or to maxRecordingSize. The zero
// value begins with the next segment.
type Recording struct {
	firstSeq uint32
	data     []byte
}

// Add adds a segment of the connection.
func (r *Recording) Add(s Segment) {
	if s.IsOutgoing || s.Flags&(FlagSYN|FlagRST|FlagACK) != FlagACK {
		return
	}
	if len(r.data) == 0 {
		r.firstSeq = s.Seq
	}
	added := skip(s.Data, r.firstSeq+uint32(len(r.data))-s.Seq)
	r.data = append(r.data, added[:min(len(added), maxRecordingSize-len(r.data))]...)
}

// From returns the data from a sequence number on, or nil if the recording lacks that byte. Add never changes the
// returned bytes.
func (r *Recording) From(seq uint32) []byte { return skip(r.data, seq-r.firstSeq) }

// skip returns what follows the first count bytes. A negative difference of sequence numbers is a huge count.
func skip(data []byte, count uint32) []byte {
	if count >= uint32(len(data)) {
		return nil
	}
	return data[count:]
}

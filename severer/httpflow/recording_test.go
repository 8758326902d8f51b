package httpflow

import (
	"bytes"
	"testing"
)

func TestARecordingEndsAtAGap(t *testing.T) {
	var r Recording
	for _, s := range []Segment{
		{Flags: FlagACK, Seq: 9},
		{Flags: FlagACK, Data: []byte("0123456789")},
		{Flags: FlagACK, Seq: 10, Data: []byte("answer"), IsOutgoing: true},
		{Flags: FlagACK | FlagRST, Seq: 10, Data: []byte("reset")},
		{Flags: FlagACK, Seq: 8, Data: []byte("89abc")},
		{Flags: FlagACK, Seq: 14, Data: []byte("efg")},
	} {
		s.Seq += firstSeq
		r.Add(s)
	}
	for offset, want := range map[int]string{-1: "", 0: "0123456789abc", 11: "bc", 13: "", 14: ""} {
		if got := r.From(firstSeq + uint32(offset)); string(got) != want {
			t.Errorf("From byte %d on, the recording has %q, want %q", offset, got, want)
		}
	}
}

func TestARecordingHasALimit(t *testing.T) {
	var r Recording
	data := bytes.Repeat([]byte("abc"), maxRecordingSize)
	r.Add(Segment{Flags: FlagACK, Data: data})
	r.Add(Segment{Flags: FlagACK, Data: data})
	if got := r.From(0); !bytes.Equal(got, data[:maxRecordingSize]) {
		t.Errorf("The recording has %d bytes", len(got))
	}
}

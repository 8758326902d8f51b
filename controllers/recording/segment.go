package recording

import (
	"bytes"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
)

// segment is a few minutes of a recording.
type segment struct {
	began, last time.Time
	// snapshot is the first line, and lines are the others. Both are compressed.
	snapshot []byte
	lines    bytes.Buffer
	record   *core.Recorder // writes into lines
	packer   *zstd.Encoder
}

// begin makes a segment that begins with a snapshot.
func begin(at time.Time, of core.Snapshot) (*segment, error) {
	var snapshot bytes.Buffer
	packer, err := zstd.NewWriter(&snapshot, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(window), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return nil, err
	}
	s := &segment{began: at, last: at, packer: packer, record: core.NewRecorder(packer)}
	if err := s.record.Begin(at, of); err != nil {
		return nil, err
	}
	if err := packer.Close(); err != nil {
		return nil, err
	}
	s.snapshot = bytes.Clone(snapshot.Bytes())
	packer.Reset(&s.lines)
	return s, nil
}

// window is how far back the compressor looks for repetitions, in bytes.
const window = 1 << 20

// size is how much memory the segment takes.
func (s *segment) size() int64 { return int64(len(s.snapshot) + s.lines.Cap()) }

// flush compresses everything so far, so that lines can be read.
func (s *segment) flush() error {
	if s.packer == nil {
		return nil
	}
	if err := s.packer.Close(); err != nil {
		return err
	}
	s.packer.Reset(&s.lines)
	return nil
}

// end frees the buffers that only the newest segment needs, because nothing is added to this one
// any more.
func (s *segment) end() error {
	err := s.flush()
	s.packer, s.record = nil, nil
	s.lines = *bytes.NewBuffer(bytes.Clone(s.lines.Bytes()))
	return err
}

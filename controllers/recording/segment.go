package recording

import (
	"bytes"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
)

// segment is a few minutes of a recording.
type segment struct {
	startedAt, lastEntryAt time.Time
	// snapshot is the segment's first line, and lines holds the remaining ones. Both are compressed.
	snapshot   []byte
	lines      bytes.Buffer
	recorder   *core.Recorder // writes into lines
	compressor *zstd.Encoder
}

// newSegment returns a segment that begins with a snapshot.
func newSegment(at time.Time, snapshot core.Snapshot) (*segment, error) {
	var compressed bytes.Buffer
	compressor, err := zstd.NewWriter(&compressed, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(zstdWindowSize), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return nil, err
	}
	s := &segment{startedAt: at, lastEntryAt: at, compressor: compressor, recorder: core.NewRecorder(compressor)}
	if err := s.recorder.WriteHeader(at, snapshot); err != nil {
		return nil, err
	}
	if err := compressor.Close(); err != nil {
		return nil, err
	}
	s.snapshot = bytes.Clone(compressed.Bytes())
	compressor.Reset(&s.lines)
	return s, nil
}

// zstdWindowSize is how far back the compressor looks for repetitions, in bytes.
const zstdWindowSize = 1 << 20

func (s *segment) memoryBytes() int64 { return int64(len(s.snapshot) + s.lines.Cap()) }

// flush compresses everything so far, so that lines can be read.
func (s *segment) flush() error {
	if s.compressor == nil {
		return nil
	}
	if err := s.compressor.Close(); err != nil {
		return err
	}
	s.compressor.Reset(&s.lines)
	return nil
}

// seal frees the buffers that only the newest segment needs, because nothing is added to this one
// any more.
func (s *segment) seal() error {
	err := s.flush()
	s.compressor, s.recorder = nil, nil
	s.lines = *bytes.NewBuffer(bytes.Clone(s.lines.Bytes()))
	return err
}

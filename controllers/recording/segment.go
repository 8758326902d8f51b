package recording

import (
	"bytes"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/rollcall-dev/rollcall/decision/core"
)

// recordingSegment holds a few minutes of a recording: a snapshot, and the inputs and decisions that followed
// it.
type recordingSegment struct {
	startedAt, lastEntryAt time.Time
	// compressedSnapshot is the segment's first line, and compressedLines holds the remaining lines.
	compressedSnapshot []byte
	compressedLines    bytes.Buffer
	recorder           *core.Recorder // writes to compressedLines
	compressor         *zstd.Encoder
}

// newSegment returns a segment that begins with a snapshot.
func newSegment(at time.Time, snapshot core.Snapshot) (*recordingSegment, error) {
	var compressed bytes.Buffer
	compressor, err := zstd.NewWriter(&compressed, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(zstdWindowSize), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return nil, err
	}
	s := &recordingSegment{startedAt: at, lastEntryAt: at, compressor: compressor, recorder: core.NewRecorder(compressor)}
	if err := s.recorder.WriteHeader(at, snapshot); err != nil {
		return nil, err
	}
	if err := compressor.Close(); err != nil {
		return nil, err
	}
	s.compressedSnapshot = bytes.Clone(compressed.Bytes())
	compressor.Reset(&s.compressedLines)
	return s, nil
}

// zstdWindowSize is how far back the compressor looks for repetitions, in bytes.
const zstdWindowSize = 1 << 20

func (s *recordingSegment) memoryBytes() int64 {
	return int64(len(s.compressedSnapshot) + s.compressedLines.Cap())
}

// flush compresses all buffered entries, so that compressedLines is complete.
func (s *recordingSegment) flush() error {
	if s.compressor == nil {
		return nil
	}
	if err := s.compressor.Close(); err != nil {
		return err
	}
	s.compressor.Reset(&s.compressedLines)
	return nil
}

// finishWriting frees the segment's write buffers. Nothing can be added to the segment afterwards.
func (s *recordingSegment) finishWriting() error {
	err := s.flush()
	s.compressor, s.recorder = nil, nil
	s.compressedLines = *bytes.NewBuffer(bytes.Clone(s.compressedLines.Bytes()))
	return err
}

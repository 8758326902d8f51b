package recording

import (
	"bytes"
	"errors"
	"io"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Excerpt is the newest part of a recording. It doesn't change while recording continues.
type Excerpt struct {
	// From and Until are the times of the excerpt's first and last line.
	From, Until time.Time
	zstdFrames  [][]byte
}

// Since returns what was recorded since the given time. It returns whole segments, so the excerpt
// begins up to a few minutes earlier.
func (r *Recording) Since(at time.Time) (x Excerpt, err error) {
	if r == nil {
		return x, errors.New("this controller records nothing, because --recording-time or --recording-memory is 0 (Helm values controller.recording.time and controller.recording.memory)")
	}
	r.segmentsMu.Lock()
	defer r.segmentsMu.Unlock()
	r.writePendingEntries()
	if r.fatalErr != nil {
		return x, r.fatalErr
	}
	if len(r.segments) == 0 {
		return x, errors.New("this controller has recorded nothing yet")
	}
	newest := r.segments[len(r.segments)-1]
	if err := newest.flush(); err != nil {
		return x, err
	}
	r.dropOldSegments() // the flush may have exceeded the memory limit
	first := 0
	for i, s := range r.segments {
		if !s.startedAt.After(at) {
			first = i
		}
	}
	x = Excerpt{From: r.segments[first].startedAt, Until: newest.lastEntryAt, zstdFrames: [][]byte{r.segments[first].compressedSnapshot}}
	for _, s := range r.segments[first:] {
		x.zstdFrames = append(x.zstdFrames, s.compressedLines.Bytes()) // no copy needed, because segments are append-only
	}
	return x, nil
}

// Size returns the compressed size of the excerpt in bytes.
func (x Excerpt) Size() (n int64) {
	for _, f := range x.zstdFrames {
		n += int64(len(f))
	}
	return n
}

// WriteCompressed writes the excerpt in the format Zstandard.
func (x Excerpt) WriteCompressed(w io.Writer) error {
	for _, f := range x.zstdFrames {
		if _, err := w.Write(f); err != nil {
			return err
		}
	}
	return nil
}

// Write writes the excerpt as JSON lines.
func (x Excerpt) Write(w io.Writer) error {
	all := make([]io.Reader, 0, len(x.zstdFrames))
	for _, f := range x.zstdFrames {
		all = append(all, bytes.NewReader(f))
	}
	lines, err := zstd.NewReader(io.MultiReader(all...), zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true))
	if err != nil {
		return err
	}
	defer lines.Close()
	_, err = lines.WriteTo(w)
	return err
}

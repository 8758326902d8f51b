package cluster

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// longerRecordingHintThreshold controls the hint that another controller has a longer recording. The hint is
// printed only if that recording is longer by more than this duration. Smaller differences are normal,
// because controllers discard old data in chunks.
const longerRecordingHintThreshold = 15 * time.Minute

// DownloadOptions select the recording to download.
type DownloadOptions struct {
	// Lookback limits the download to the most recent part of the recording. Zero downloads the whole
	// recording.
	Lookback time.Duration
	// ControllerPodName is the controller pod to download from. If it is empty, the leader is used.
	ControllerPodName string
}

// DownloadRecording starts to download a controller's recording. It returns a stream of JSON lines, and a
// description of that controller. c is nil if ControllerURL is set.
func (in Installation) DownloadRecording(ctx context.Context, c *Client, o DownloadOptions) (io.ReadCloser, *RecordingSource, error) {
	origin, err := in.findRecordingController(ctx, c, o.ControllerPodName)
	if err != nil {
		return nil, nil, err
	}
	query := url.Values{}
	if o.Lookback > 0 {
		query.Set("since", o.Lookback.String())
	}
	lines, err := in.openRecording(ctx, c, origin.Controller, query)
	if err != nil {
		return nil, nil, output.Failuref("controller %s doesn't send its recording: %w", origin.Controller, err)
	}
	return lines, origin, nil
}

func (in Installation) openRecording(ctx context.Context, c *Client, pod string, query url.Values) (io.ReadCloser, error) {
	all, err := in.findControllers(ctx, c)
	i := slices.IndexFunc(all, func(to controller) bool { return to.pod == pod || to.pod == "" })
	if i < 0 {
		return nil, cmp.Or(err, errors.New("its pod is gone"))
	}
	body, err := all[i].open(ctx, recording.Path, query, recordingEncoding)
	if err != nil {
		return nil, err
	}
	return decompressRecording(body)
}

// recordingEncoding is the compression format in which controllers store and send their recordings.
const recordingEncoding = "zstd"

// decompressRecording returns a reader of the uncompressed recording. A proxy may have decompressed the body already.
// Closing the reader closes the body.
func decompressRecording(body io.ReadCloser) (io.ReadCloser, error) {
	buffered := bufio.NewReader(body)
	if start, _ := buffered.Peek(1); string(start) == "{" {
		return readCloser{buffered, body.Close}, nil
	}
	lines, err := zstd.NewReader(buffered)
	if err != nil {
		return nil, errors.Join(err, body.Close())
	}
	return readCloser{lines, func() error { lines.Close(); return body.Close() }}, nil
}

type readCloser struct {
	io.Reader
	closeFunc func() error
}

func (r readCloser) Close() error { return r.closeFunc() }

// RecordingSource is the controller that a recording comes from.
type RecordingSource struct {
	recording.State
	// longestRecording is the state of the controller with the earliest recording.
	longestRecording recording.State
}

// DownloadSummary describes what was downloaded, and names another controller if its recording is longer.
func (r *RecordingSource) DownloadSummary(o DownloadOptions) string {
	utc := func(at time.Time) string { return at.UTC().Format(time.DateTime) }
	began := r.From
	if requested := r.Until.Add(-o.Lookback); o.Lookback > 0 && requested.After(began) {
		began = requested
	}
	text := fmt.Sprintf("Controller %s recorded this from %s to %s UTC.\n", r.Controller, utc(began), utc(r.Until))
	if o.ControllerPodName == "" && began.Equal(r.From) && r.From.Sub(r.longestRecording.From) > longerRecordingHintThreshold {
		text += fmt.Sprintf("Controller %s has recorded since %s UTC. To download that: kubectl presence record --replica %s\n", r.longestRecording.Controller, utc(r.longestRecording.From), r.longestRecording.Controller)
	}
	return text
}

// findRecordingController returns the controller with the given name, or else the leader. Without a leader, it returns
// the controller with the longest recording.
func (in Installation) findRecordingController(ctx context.Context, c *Client, name string) (*RecordingSource, error) {
	answers, err := in.QueryControllers(ctx, c, recording.StatePath, nil)
	if err != nil {
		return nil, output.Failuref("no controller has a recording for you: %w", err)
	}
	var best *recording.State
	var longest recording.State
	var names []string
	for _, raw := range answers {
		var s recording.State
		if json.Unmarshal(raw, &s) != nil || s.Controller == "" {
			continue
		}
		names = append(names, s.Controller)
		if longest.From.IsZero() || s.From.Before(longest.From) {
			longest = s
		}
		switch {
		case name != "" && s.Controller != name:
		case best == nil, s.Leading && !best.Leading, s.Leading == best.Leading && s.From.Before(best.From):
			best = &s
		}
	}
	switch {
	case len(names) == 0:
		return nil, output.Failuref("%w", errUnreadable)
	case best == nil:
		slices.Sort(names)
		return nil, output.Failuref("no controller %s has answered. Set --replica to one of: %s", output.SingleLine(name), strings.Join(names, ", "))
	}
	return &RecordingSource{*best, longest}, nil
}

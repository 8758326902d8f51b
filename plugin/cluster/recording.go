package cluster

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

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
	var body io.ReadCloser
	if c == nil {
		body, err = streamRecording(ctx, http.DefaultClient, strings.TrimSuffix(in.ControllerURL, "/")+recording.Path+"?"+query.Encode())
	} else {
		body, err = c.streamRecordingViaProxy(ctx, in.Namespace, origin.Controller, query)
	}
	if err != nil {
		return nil, nil, output.Failuref("controller %s doesn't send its recording: %w", origin.Controller, UnwrapURLError(err))
	}
	lines, err := decompressRecording(body)
	if err != nil {
		body.Close()
		return nil, nil, output.Failuref("controller %s doesn't send its recording: %w", origin.Controller, err)
	}
	return lines, origin, nil
}

// streamRecording requests the recording at a URL.
func streamRecording(ctx context.Context, client *http.Client, address string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept-Encoding", recordingEncoding)
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		raw, _ := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
		var status metav1.Status
		_ = json.Unmarshal(raw, &status) // only the API server's own errors have this type
		return nil, errors.New(cmp.Or(controllerErrorMessage(raw), status.Message, response.Status))
	}
	return response.Body, nil
}

// streamRecordingViaProxy requests the recording of a controller through the API server. It doesn't use
// client-go's Stream, because that drops the message of a controller that refuses.
func (c *Client) streamRecordingViaProxy(ctx context.Context, namespace, name string, query url.Values) (io.ReadCloser, error) {
	pods, err := c.listControllerPods(ctx, namespace)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(pods, func(p controllerPod) bool { return p.name == name })
	if i < 0 {
		return nil, errors.New("its pod is gone")
	}
	config := rest.CopyConfig(c.RESTConfig)
	config.Timeout = 0 // no time limit, because downloading a recording can take long
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}
	api, err := typedcorev1.NewForConfigAndClient(config, client)
	if err != nil {
		return nil, err
	}
	address := api.RESTClient().Get().Namespace(namespace).Resource("pods").Name(fmt.Sprintf("%s:%d", name, pods[i].port)).
		SubResource("proxy").Suffix(recording.Path).URL()
	address.RawQuery = query.Encode()
	return streamRecording(ctx, client, address.String())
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
		return nil, err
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
		return nil, output.Failuref("the controller's answer is unreadable. Use the plugin of the same version as Rollcall")
	case best == nil:
		slices.Sort(names)
		return nil, output.Failuref("no controller %s has answered. Set --replica to one of: %s", output.SingleLine(name), strings.Join(names, ", "))
	}
	return &RecordingSource{*best, longest}, nil
}

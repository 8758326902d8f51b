package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/spf13/cobra"
	"golang.org/x/term"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
)

// longerRecordingHintThreshold controls the hint that another controller has a longer recording. The hint is
// printed only if that recording is longer by more than this duration. Smaller differences are normal,
// because controllers discard old data in chunks.
const longerRecordingHintThreshold = 15 * time.Minute

// downloadOptions select the recording to download.
type downloadOptions struct {
	// lookback limits the download to the most recent part of the recording. Zero downloads the whole
	// recording.
	lookback time.Duration
	// controllerPodName is the controller pod to download from. If it is empty, the leader is used.
	controllerPodName string
}

func (p *plugin) recordCommand() *cobra.Command {
	var o downloadOptions
	var hashClients bool
	cmd := &cobra.Command{
		Use:   "record",
		Short: "Download what a controller has seen and decided in the last hour",
		Long: `Write a recording of the last hour to the standard output, as JSON lines. It has
everything that the controller has seen and decided.

Each controller keeps a recording in memory. The plugin downloads that of the leader,
through the API server (you need the permission "get pods/proxy" in Rollcall's
namespace) or from --controller.

Before you share a recording, set --hash-clients. The names of pods, nodes and
Presences stay, and so do IP addresses.`,
		Example: `  kubectl presence record > incident.jsonl
  kubectl presence record --since 30m --hash-clients > incident.jsonl`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.lookback < 0 {
				return fmt.Errorf("--since %v is negative: write a duration like 30m", o.lookback)
			}
			if f, ok := p.rawStdout.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
				return errors.New("a recording is too long for a terminal. Write it to a file: kubectl presence record > incident.jsonl")
			}
			lines, origin, err := p.downloadRecording(cmd.Context(), o)
			if err != nil {
				return err
			}
			defer lines.Close()
			if hashClients {
				err = core.RenameClients(lines, p.rawStdout, newClientIDHasher())
			} else {
				_, err = io.Copy(p.rawStdout, lines)
			}
			switch {
			case errors.Is(err, core.ErrSnapshotVersion):
				return commandErrorf("client IDs can't be hashed: %w", err)
			case err != nil:
				return commandErrorf("the recording isn't complete. You can replay what is there, or download it again (%w)", unwrapURLError(err))
			}
			fmt.Fprint(p.stderr, origin.downloadSummary(o))
			return nil
		},
	}
	f := cmd.Flags()
	f.DurationVar(&o.lookback, "since", 0, "Only the last `time`, such as 30m, and up to 10 minutes more. Default: everything")
	f.BoolVar(&hashClients, "hash-clients", false, "Replace client IDs by hashes with a random key, which isn't stored. A client has the same hash in the whole recording")
	f.StringVar(&o.controllerPodName, "replica", "", "The `pod` of another controller. Default: the leader")
	return cmd
}

// newClientIDHasher returns a function that replaces client IDs with hashes. The key is random and isn't
// stored, so hashing all possible IDs doesn't reveal the originals.
func newClientIDHasher() func(client string) string {
	key := make([]byte, sha256.Size)
	_, _ = rand.Read(key) // rand.Read never fails
	return func(client string) string {
		h := hmac.New(sha256.New, key)
		_, _ = h.Write([]byte(client))
		return "client-" + hex.EncodeToString(h.Sum(nil)[:8])
	}
}

// downloadRecording starts to download a controller's recording. It returns a stream of JSON lines, and a
// description of that controller. c is nil if controllerURL is set.
func (in rollcallInstallation) downloadRecording(ctx context.Context, c *clusterClient, o downloadOptions) (io.ReadCloser, *recordingSource, error) {
	origin, err := in.findRecordingController(ctx, c, o.controllerPodName)
	if err != nil {
		return nil, nil, err
	}
	query := url.Values{}
	if o.lookback > 0 {
		query.Set("since", o.lookback.String())
	}
	var body io.ReadCloser
	if c == nil {
		body, err = in.streamRecordingFromURL(ctx, query)
	} else {
		body, err = c.streamRecordingViaProxy(ctx, in.systemNamespace, origin.Controller, query)
	}
	if err != nil {
		return nil, nil, commandErrorf("controller %s doesn't send its recording: %w", origin.Controller, unwrapURLError(err))
	}
	lines, err := decompressRecording(body)
	if err != nil {
		body.Close()
		return nil, nil, commandErrorf("controller %s doesn't send its recording: %w", origin.Controller, err)
	}
	return lines, origin, nil
}

// streamRecordingFromURL downloads a recording directly from the URL in the --controller flag.
func (in rollcallInstallation) streamRecordingFromURL(ctx context.Context, query url.Values) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(in.controllerURL, "/")+recording.Path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept-Encoding", recordingEncoding)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		raw, _ := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
		return nil, errors.New(cmp.Or(controllerErrorMessage(raw), response.Status))
	}
	return response.Body, nil
}

// streamRecordingViaProxy requests the recording of a controller through the API server.
func (c *clusterClient) streamRecordingViaProxy(ctx context.Context, namespace, name string, query url.Values) (io.ReadCloser, error) {
	pods, err := c.listControllerPods(ctx, namespace)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(pods, func(p controllerPod) bool { return p.name == name })
	if i < 0 {
		return nil, errors.New("its pod is gone")
	}
	config := rest.CopyConfig(c.restConfig)
	config.Timeout = 0 // no time limit, because downloading a recording can take long
	api, err := typedcorev1.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	get := api.RESTClient().Get().Namespace(namespace).Resource("pods").Name(fmt.Sprintf("%s:%d", name, pods[i].port)).
		SubResource("proxy").Suffix(recording.Path).SetHeader("Accept-Encoding", recordingEncoding)
	for k := range query {
		get.Param(k, query.Get(k))
	}
	return get.Stream(ctx)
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

// recordingSource is the controller that a recording comes from.
type recordingSource struct {
	recording.State
	// longestRecording is the state of the controller whose recording begins earliest.
	longestRecording recording.State
}

// downloadSummary describes what was downloaded, and names another controller if its recording is longer.
func (r *recordingSource) downloadSummary(o downloadOptions) string {
	utc := func(at time.Time) string { return at.UTC().Format(time.DateTime) }
	began := r.From
	if requested := r.Until.Add(-o.lookback); o.lookback > 0 && requested.After(began) {
		began = requested
	}
	text := fmt.Sprintf("Controller %s recorded this from %s to %s UTC.\n", r.Controller, utc(began), utc(r.Until))
	if o.controllerPodName == "" && began.Equal(r.From) && r.From.Sub(r.longestRecording.From) > longerRecordingHintThreshold {
		text += fmt.Sprintf("Controller %s has recorded since %s UTC. To download that: kubectl presence record --replica %s\n", r.longestRecording.Controller, utc(r.longestRecording.From), r.longestRecording.Controller)
	}
	return text
}

// findRecordingController returns the controller with the given name, or else the leader. Without a leader, it returns
// the controller with the longest recording.
func (in rollcallInstallation) findRecordingController(ctx context.Context, c *clusterClient, name string) (*recordingSource, error) {
	answers, err := in.queryControllers(ctx, c, recording.StatePath, nil)
	if err != nil {
		return nil, commandErrorf("no controller has a recording for you: %w", err)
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
		return nil, commandErrorf("the controller's answer is unreadable. Use the plugin of the same version as Rollcall")
	case best == nil:
		slices.Sort(names)
		return nil, commandErrorf("no controller %s has answered. Set --replica to one of: %s", escapeToSingleLine(name), strings.Join(names, ", "))
	}
	return &recordingSource{*best, longest}, nil
}

// downloadRecording starts a download. With --controller, it needs no kubeconfig.
func (p *plugin) downloadRecording(ctx context.Context, o downloadOptions) (io.ReadCloser, *recordingSource, error) {
	var c *clusterClient
	if p.installation.controllerURL == "" {
		var err error
		if c, err = p.newClusterClient(); err != nil {
			return nil, nil, err
		}
	}
	return p.installation.downloadRecording(ctx, c, o)
}

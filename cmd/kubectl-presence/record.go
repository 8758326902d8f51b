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

// longer is how much more another controller must have recorded before the output mentions it. Controllers drop less
// than that at once.
const longer = 15 * time.Minute

// source is the recording that a command downloads.
type source struct {
	// since is how much to download. 0: everything.
	since time.Duration
	// replica is the pod of the controller. Empty: the leader.
	replica string
}

func (o *source) check() error {
	if o.since < 0 {
		return fmt.Errorf("--since %v is negative: write a duration like 30m", o.since)
	}
	return nil
}

func (p *plugin) recordCommand() *cobra.Command {
	var o source
	var hashed bool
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
			if err := o.check(); err != nil {
				return err
			}
			if f, ok := p.raw.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
				return errors.New("a recording is too long for a terminal. Write it to a file: kubectl presence record > incident.jsonl")
			}
			lines, of, err := p.download(cmd.Context(), o)
			if err != nil {
				return err
			}
			defer lines.Close()
			if hashed {
				err = core.RenameClients(lines, p.raw, hasher())
			} else {
				_, err = io.Copy(p.raw, lines)
			}
			switch {
			case errors.Is(err, core.ErrVersion):
				return fail("client IDs can't be hashed: %w", err)
			case err != nil:
				return fail("the recording isn't complete. You can replay what is there, or download it again (%w)", bare(err))
			}
			fmt.Fprint(p.err, of.text(o))
			return nil
		},
	}
	f := cmd.Flags()
	f.DurationVar(&o.since, "since", 0, "Only the last `time`, such as 30m, and up to 10 minutes more. Default: everything")
	f.BoolVar(&hashed, "hash-clients", false, "Replace client IDs by hashes with a random key, which isn't stored. A client has the same hash in the whole recording")
	f.StringVar(&o.replica, "replica", "", "The `pod` of another controller. Default: the leader")
	return cmd
}

// hasher returns a function that replaces client IDs with hashes. It uses a random key and forgets it, so trying all
// IDs doesn't show which ID has a hash.
func hasher() func(client string) string {
	key := make([]byte, sha256.Size)
	_, _ = rand.Read(key) // it never fails
	return func(client string) string {
		h := hmac.New(sha256.New, key)
		_, _ = h.Write([]byte(client))
		return "client-" + hex.EncodeToString(h.Sum(nil)[:8])
	}
}

// download returns the lines of a recording as they arrive, and the controller that recorded them.
func (p *plugin) download(ctx context.Context, o source) (io.ReadCloser, *replica, error) {
	var c *cluster
	if p.controller == "" {
		var err error
		if c, err = p.connect(); err != nil {
			return nil, nil, err
		}
	}
	of, err := p.findReplica(ctx, c, o.replica)
	if err != nil {
		return nil, nil, err
	}
	query := url.Values{}
	if o.since > 0 {
		query.Set("since", o.since.String())
	}
	var body io.ReadCloser
	if c == nil {
		body, err = p.stream(ctx, query)
	} else {
		body, err = c.stream(ctx, p.system, of.Controller, query)
	}
	if err != nil {
		return nil, nil, fail("controller %s doesn't send its recording: %w", of.Controller, bare(err))
	}
	lines, err := unpack(body)
	if err != nil {
		body.Close()
		return nil, nil, fail("controller %s doesn't send its recording: %w", of.Controller, err)
	}
	return lines, of, nil
}

// stream requests the recording of the controller in --controller.
func (p *plugin) stream(ctx context.Context, query url.Values) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(p.controller, "/")+recording.Path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept-Encoding", compressed)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		raw, _ := io.ReadAll(io.LimitReader(response.Body, maxAnswer))
		return nil, errors.New(cmp.Or(refusedBy(raw), response.Status))
	}
	return response.Body, nil
}

// stream requests the recording of a controller through the API server.
func (c *cluster) stream(ctx context.Context, namespace, name string, query url.Values) (io.ReadCloser, error) {
	pods, err := c.controllers(ctx, namespace)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(pods, func(p controllerPod) bool { return p.name == name })
	if i < 0 {
		return nil, errors.New("its pod is gone")
	}
	config := rest.CopyConfig(c.config)
	config.Timeout = 0 // a recording can take longer than other answers
	api, err := typedcorev1.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	get := api.RESTClient().Get().Namespace(namespace).Resource("pods").Name(fmt.Sprintf("%s:%d", name, pods[i].port)).
		SubResource("proxy").Suffix(recording.Path).SetHeader("Accept-Encoding", compressed)
	for k := range query {
		get.Param(k, query.Get(k))
	}
	return get.Stream(ctx)
}

// compressed is the encoding in which controllers keep their recordings.
const compressed = "zstd"

// unpack decompresses a recording, unless a proxy has done that already. Closing the result closes the body.
func unpack(body io.ReadCloser) (io.ReadCloser, error) {
	buffered := bufio.NewReader(body)
	if start, _ := buffered.Peek(1); string(start) == "{" {
		return reader{buffered, body.Close}, nil
	}
	lines, err := zstd.NewReader(buffered)
	if err != nil {
		return nil, err
	}
	return reader{lines, func() error { lines.Close(); return body.Close() }}, nil
}

type reader struct {
	io.Reader
	close func() error
}

func (r reader) Close() error { return r.close() }

// replica is the controller that a recording comes from.
type replica struct {
	recording.State
	// longest is the controller that began to record first.
	longest recording.State
}

// text says what was downloaded, and whether another controller has more.
func (r *replica) text(o source) string {
	utc := func(at time.Time) string { return at.UTC().Format(time.DateTime) }
	began := r.From
	if asked := r.Until.Add(-o.since); o.since > 0 && asked.After(began) {
		began = asked
	}
	text := fmt.Sprintf("Controller %s recorded this from %s to %s UTC.\n", r.Controller, utc(began), utc(r.Until))
	if o.replica == "" && began.Equal(r.From) && r.From.Sub(r.longest.From) > longer {
		text += fmt.Sprintf("Controller %s has recorded since %s UTC. To download that: kubectl presence record --replica %s\n", r.longest.Controller, utc(r.longest.From), r.longest.Controller)
	}
	return text
}

// findReplica finds the controller with a name, or else the leader. If there is no leader, it is the
// controller that has recorded most.
func (p *plugin) findReplica(ctx context.Context, c *cluster, name string) (*replica, error) {
	answers, err := p.ask(ctx, c, recording.StatePath, nil)
	if err != nil {
		return nil, fail("no controller has a recording for you: %w", err)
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
		return nil, fail("the controller's answer is unreadable. Use the plugin of the same version as Rollcall")
	case best == nil:
		slices.Sort(names)
		return nil, fail("no controller %s has answered. Set --replica to one of: %s", plain(name), strings.Join(names, ", "))
	}
	return &replica{*best, longest}, nil
}

package main

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

// newRecordingController returns the HTTP server of a controller that has decided once a minute in the last hour.
func newRecordingController(id string, leading bool) *http.ServeMux {
	now := time.Now().Add(-time.Hour)
	r := recording.New(recording.Config{Time: time.Hour, Memory: 1 << 20, Logger: slog.New(slog.DiscardHandler)})
	decider := core.New(core.Config{Installation: v1alpha1.Installation{Namespace: "system"}}, now)
	r.Begin(now, decider.Snapshot())
	for range 60 {
		in := core.ServerUpdate{Put: map[string]record.Server{
			"im/server-0": {Incarnation: id, DuplicateClientIDs: []record.DuplicateClientID{{Presence: "im/apps", Client: "phone-4711"}}},
		}}
		r.Input(now, in)
		decider.Apply(now, in)
		r.Decision(now, 0, decider.Decide(now, 0))
		if r.NeedsNewSegment(now) {
			r.Begin(now, decider.Snapshot())
		}
		now = now.Add(time.Minute)
	}
	mux := http.NewServeMux()
	(&recording.Handler{Recording: r, ID: id, Leading: func() bool { return leading }}).Register(mux)
	return mux
}

// startFakeAPIProxy starts a fake API server that lists the controllers and proxies requests to them. It
// returns a kubeconfig for that server.
func startFakeAPIProxy(t *testing.T, controllers map[string]http.Handler) (kubeconfig string) {
	t.Helper()
	api := http.NewServeMux()
	api.HandleFunc("GET /api/v1/namespaces/system/pods", func(w http.ResponseWriter, _ *http.Request) {
		list := corev1.PodList{APIVersion: "v1", Kind: "PodList"}
		for name := range controllers {
			list.Items = append(list.Items, corev1.Pod{Namespace: "system", Name: name, Labels: map[string]string{cluster.ComponentLabel: "controller"}})
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(list)
	})
	for name, c := range controllers {
		path := "/api/v1/namespaces/system/pods/" + name + ":8080/proxy"
		api.Handle(path+"/", http.StripPrefix(path, c))
	}
	return startFakeAPI(t, api)
}

func startFakeAPI(t *testing.T, api http.Handler) (kubeconfig string) {
	t.Helper()
	s := httptest.NewServer(api)
	t.Cleanup(s.Close)
	kubeconfig = filepath.Join(t.TempDir(), "config")
	text := `{"apiVersion":"v1","kind":"Config","current-context":"c","contexts":[{"name":"c","context":{"cluster":"c"}}],"clusters":[{"name":"c","cluster":{"server":"` + s.URL + `"}}]}`
	if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return kubeconfig
}

func TestRecordSavesRecordingOfController(t *testing.T) {
	forbidden := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		_ = json.NewEncoder(w).Encode(metav1.Status{Status: metav1.StatusFailure, Reason: metav1.StatusReasonForbidden, Code: http.StatusForbidden})
	})
	off := http.NewServeMux()
	(&recording.Handler{ID: "off", Leading: func() bool { return true }}).Register(off)
	refuse := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		explain.Refuse(w, http.StatusForbidden, "add 10.0.0.1 to the Helm value controller.readers")
	})
	refusesDownload := http.NewServeMux()
	refusesDownload.Handle(recording.Path, refuse)
	refusesDownload.Handle(recording.StatePath, newRecordingController("one", true))
	two := map[string]http.Handler{"one": newRecordingController("one", false), "two": newRecordingController("two", true)}
	for name, c := range map[string]struct {
		controllers map[string]http.Handler
		args        string
		status      int
		stdout      string // a substring of stdout
		notInStdout string
		stderr      string
		decisions   int // the minimum; up to 11 more are accepted
	}{
		"the leader's recording":         {two, "", 0, `"incarnation":"two"`, `"incarnation":"one"`, "Controller two recorded this from", 50},
		"another controller's recording": {two, "--replica one", 0, `"incarnation":"one"`, `"incarnation":"two"`, "Controller one recorded this from", 50},
		"the last 20 minutes":            {two, "--since 20m", 0, `"client":"phone-4711"`, "client-", "Controller two", 19},
		"with hashed client IDs":         {two, "--hash-clients", 0, `"client":"client-`, "phone-4711", "Controller two", 50},
		"an unknown controller":          {two, "--replica three", exitFailed, "", "{", "no controller three has answered. Set --replica to one of: one, two", 0},
		"without the permission":         {map[string]http.Handler{"one": forbidden}, "", exitFailed, "", "{", `You need the permission "get pods/proxy" in namespace system`, 0},
		"the controller refuses":         {map[string]http.Handler{"one": refuse}, "", exitFailed, "", "{", "controller pod one: add 10.0.0.1 to the Helm value", 0},
		"it refuses only the download":   {map[string]http.Handler{"one": refusesDownload}, "", exitFailed, "", "{", "its recording: add 10.0.0.1 to the Helm value", 0},
		"recording is off":               {map[string]http.Handler{"off": off}, "", exitFailed, "", "{", "records nothing, because --recording-time", 0},
		"a negative time":                {two, "--since -5m", exitUsage, "", "{", "--since -5m0s is negative", 0},
	} {
		t.Run(name, func(t *testing.T) {
			var stdout, stderr bytes.Buffer
			args := append([]string{"record", "--system-namespace", "system", "--kubeconfig", startFakeAPIProxy(t, c.controllers)}, strings.Fields(c.args)...)
			status := run(t.Context(), args, newPlugin(&stdout, &stderr))
			if status != c.status || !strings.Contains(stdout.String(), c.stdout) || strings.Contains(stdout.String(), c.notInStdout) || !strings.Contains(stderr.String(), c.stderr) {
				t.Errorf("status %d with %d bytes, and:\n%s", status, stdout.Len(), stderr.String())
			}
			if c.status != 0 {
				return
			}
			decisions := 0
			err := core.Replay(&stdout, func(time.Time, []byte, []byte) error { decisions++; return nil })
			if err != nil || decisions < c.decisions || decisions > c.decisions+11 {
				t.Errorf("%d decisions can be replayed, want about %d: %v", decisions, c.decisions, err)
			}
		})
	}
}

func TestRecordAsksTheGivenController(t *testing.T) {
	s := httptest.NewServer(newRecordingController("local", false))
	defer s.Close()
	var stdout, stderr bytes.Buffer
	if status := run(t.Context(), []string{"record", "--controller", s.URL, "--kubeconfig", "missing"}, newPlugin(&stdout, &stderr)); status != 0 || stdout.Len() == 0 {
		t.Errorf("status %d: %s", status, stderr.String())
	}
}

func TestRecordRefusesToWriteToTerminal(t *testing.T) {
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skip("this machine has no terminals: ", err)
	}
	defer terminal.Close()
	var stderr bytes.Buffer
	if status := run(t.Context(), []string{"record"}, newPlugin(terminal, &stderr)); status != exitUsage || !strings.Contains(stderr.String(), "record > incident.jsonl") {
		t.Errorf("status %d: %s", status, stderr.String())
	}
}

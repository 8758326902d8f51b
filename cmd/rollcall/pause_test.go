package main

import (
	"bytes"
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// runAndCaptureStdout runs a command line and returns its output. It doesn't replace os.Stdout and os.Stderr, because etcd's
// goroutines use them.
func runAndCaptureStdout(ctx context.Context, environ []string, args ...string) (string, error) {
	var out bytes.Buffer
	root := rootCommand(environ)
	root.SetArgs(args)
	root.SetOut(&out)
	err := root.ExecuteContext(ctx)
	return out.String(), err
}

func TestPauseAndResumeReportPreviousState(t *testing.T) {
	etcd := "http://" + strings.Join(storetest.StartEtcd(t), ",http://")
	controller := []string{"ROLLCALL_ETCD=" + etcd, "ROLLCALL_NAMESPACE=rollcall-system", "ROLLCALL_ID=controller-0"}
	times := regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC`)
	for _, step := range []struct {
		name       string
		environ    []string
		args       []string
		wantOutput string
	}{
		{"resume when not paused", nil, []string{"resume", "--etcd", etcd}, "Rollcall wasn't paused.\n"},
		{
			"pause", nil, []string{"pause", "--etcd", etcd, "--why", "new switches", "--by", "ann"},
			"Rollcall is paused, since TIME by ann: new switches. It moves no clients until you run \"rollcall resume\".\n",
		},
		{
			"pause again, by another user and with a controller's settings", controller, []string{"pause", "--by", "bob"},
			"Rollcall was already paused, since TIME by ann: new switches. Nothing was changed.\n",
		},
		{"resume", nil, []string{"resume", "--etcd", etcd}, "Rollcall moves clients again. It was paused, since TIME by ann: new switches.\n"},
		{"resume again", controller, []string{"resume"}, "Rollcall wasn't paused.\n"},
		{
			"pause without a reason", nil, []string{"pause", "--etcd", etcd, "--by", "bob"},
			"Rollcall is paused, since TIME by bob. It moves no clients until you run \"rollcall resume\".\n",
		},
	} {
		output, err := runAndCaptureStdout(t.Context(), step.environ, step.args...)
		if got := times.ReplaceAllString(output, "TIME"); err != nil || got != step.wantOutput {
			t.Fatalf("%s: %q, %v; want %q", step.name, got, err, step.wantOutput)
		}
	}
}

func TestPauseGivesUpWhenEtcdIsAway(t *testing.T) {
	proxy := storetest.Start(t).NewProxy()
	proxy.Disconnect()
	for _, command := range []string{"pause", "resume"} {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		_, err := runAndCaptureStdout(ctx, nil, command, "--etcd", "http://"+proxy.Endpoints()[0])
		cancel()
		if !errors.As(err, new(commandError)) || !strings.Contains(err.Error(), "hasn't answered for") ||
			!strings.Contains(err.Error(), "Nothing was changed. Check --etcd") {
			t.Errorf("%s: %v", command, err)
		}
	}
}

func TestPauseRefusesInvalidSettings(t *testing.T) {
	for _, tt := range []struct {
		name, wantErr string
		args          []string
	}{
		{"no etcd", "--etcd is needed", []string{"pause"}},
		{"no endpoint", "is not an endpoint", []string{"resume", "--etcd", "here"}},
		{"an argument", `"servers"`, []string{"pause", "servers"}},
	} {
		status, stderr := runAndCaptureStderr(t, nil, tt.args...)
		if status != exitUsage || !strings.Contains(stderr, tt.wantErr) {
			t.Errorf("%s: status %d, %q", tt.name, status, stderr)
		}
	}
}

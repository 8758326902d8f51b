package service

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func mustParseRequests(t *testing.T, log string) Requests {
	t.Helper()
	all, err := ParseRequests(log)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestDisconnected(t *testing.T) {
	for _, c := range []struct {
		name, after string
		want        []string
	}{
		{"a late answer on the same connection is no loss", "0 2000 9000 a 1\n", nil},
		{"an incomplete line is ignored", "0 2000 2001 a", nil},
		{"a silent reconnect to the same pod is a loss", "0 2000 2001 a 2\n", []string{"a:"}},
		{"an error and the reconnect are one loss", "0 2000 2001 !no route\n0 2100 2101 b 1\n", []string{"a:no route"}},
		{"a connection that the client closes is no loss", "0 2000 2001 a released\n0 3000 3001 b 1\n", nil},
		{"a client without a connection loses none", "1 2000 2001 !refused\n", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got []string
			for _, r := range mustParseRequests(t, "0 0 1 a 1\n"+c.after).LostConnections(time.UnixMilli(1000)) {
				got = append(got, fmt.Sprintf("%s:%s", r.Pod, r.Error))
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestPromptAfter(t *testing.T) {
	for _, c := range []struct {
		name, log string
		want      time.Duration
		prompt    bool
	}{
		{"the start of the last late request counts", "0 3000 8000 a\n0 19000 19001 a\n", 2 * time.Second, true},
		{"a recent failure means that more may follow", "0 9000 19000 !timeout\n", 8 * time.Second, false},
		{"a silent client still waits", "0 500 501 a\n1 19000 19001 a\n", 0, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got, prompt := mustParseRequests(t, c.log).TimeToLastDisruptedRequest(time.UnixMilli(1000), time.UnixMilli(20000)); got != c.want || prompt != c.prompt {
				t.Errorf("got %s and %t, want %s and %t", got, prompt, c.want, c.prompt)
			}
		})
	}
}

package main

import (
	"context"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/servers"
)

// memberEnvVar makes the test binary run as a member. Its value has the client IDs of both members, the URL
// of the ledger, and the addresses of the servers.
const memberEnvVar = "ROLLCALL_TEST_MEMBER"

func TestMain(m *testing.M) {
	if args := strings.Fields(os.Getenv(memberEnvVar)); len(args) == 4 {
		member := pairMember{role: roleState{peerID: args[1]}, ledgerURL: args[2], out: os.Stdout, config: client.Config{
			Servers: strings.Split(args[3], ","), Presence: servers.PresenceName, ClientID: args[0], Interval: time.Second,
		}}
		if err := member.run(context.Background()); err != nil {
			panic(err)
		}
		return
	}
	servers.InitTestMain()
	m.Run()
}

// startMember starts a member as a process. It runs until the test ends.
func startMember(t *testing.T, s *servers.Cluster, id, other, ledger string) *os.Process {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), memberEnvVar+"="+strings.Join([]string{id, other, ledger, strings.Join(s.Addresses(), ",")}, " "))
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return cmd.Process
}

func TestAStoppedPrimaryThatWakesUpWritesNothing(t *testing.T) {
	t.Parallel()
	s := servers.Start(t, servers.Config{Servers: 2, Grace: 3 * time.Second})
	var l fencedStore
	web := httptest.NewServer(&l)
	defer web.Close()
	hasWritten := func(holder string, since int) func() bool {
		return func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			n := 0
			for _, e := range l.entries[since:] {
				if e.writerID == holder {
					n++
				}
			}
			return n >= 5
		}
	}
	entryCount := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.entries)
	}
	first := startMember(t, s, "a", "b", web.URL)
	harness.Eventually(t, "a is the primary", hasWritten("a", 0))
	second := startMember(t, s, "b", "a", web.URL)

	stoppedAt := time.Now()
	_ = first.Signal(syscall.SIGSTOP)
	harness.Eventually(t, "b has taken over", hasWritten("b", 0))
	t.Logf("b wrote %v after a was stopped, with a lease of 1.5 × 1 s + 3 s", time.Since(stoppedAt).Round(time.Millisecond))
	entriesBefore := entryCount()
	_ = first.Signal(syscall.SIGCONT)
	harness.Eventually(t, "b still writes", hasWritten("b", entriesBefore))

	stoppedAt, entriesBefore = time.Now(), entryCount()
	_ = second.Signal(syscall.SIGSTOP)
	harness.Eventually(t, "a has taken over", hasWritten("a", entriesBefore))
	t.Logf("a wrote %v after b was stopped", time.Since(stoppedAt).Round(time.Millisecond))

	l.mu.Lock()
	defer l.mu.Unlock()
	token, primaries := int64(0), []string{}
	for _, e := range l.entries {
		if e.fencingToken < token {
			t.Errorf("got an entry with the token %d after one with %d", e.fencingToken, token)
		}
		token = e.fencingToken
		if len(primaries) == 0 || primaries[len(primaries)-1] != e.writerID {
			primaries = append(primaries, e.writerID)
		}
	}
	if got := strings.Join(primaries, " "); got != "a b a" {
		t.Errorf("turns %q, want a b a", got)
	}
	t.Logf("refused: %v", l.refusedWritesByMember)
}

func TestTheLedgerRefusesWhoWasOvertaken(t *testing.T) {
	var l fencedStore
	for _, w := range []struct {
		holder string
		token  int64
		want   bool
	}{{"a", 5, true}, {"a", 5, true}, {"b", 5, false}, {"b", 7, true}, {"a", 5, false}, {"a", 6, false}, {"b", 7, true}, {"a", 9, true}} {
		if got := l.write(w.holder, w.token, ""); got != w.want {
			t.Errorf("%+v: %v", w, got)
		}
	}
}

func TestWhoBecomesThePrimary(t *testing.T) {
	r := roleState{peerID: "b"}
	for i, step := range []struct {
		change client.Change
		token  int64
	}{
		{client.Change{Client: "a", Online: true, Revision: 3}, 0}, // the list isn't complete yet
		{client.Change{Client: "b", Online: true, Revision: 4}, 0},
		{client.Change{Revision: 6}, 0},
		{client.Change{Client: "b", Revision: 9}, 9},
		{client.Change{Client: "b", Online: true, Revision: 12}, 9}, // the other member is the standby now
	} {
		if r.applyChange(step.change); r.fencingToken != step.token {
			t.Errorf("step %d: token %d, want %d", i, r.fencingToken, step.token)
		}
	}
	r.stepDown()
	r.applyChange(client.Change{Client: "b", Revision: 15})
	if r.fencingToken != 0 {
		t.Error("became the primary again before the new list of members was complete")
	}
	r.applyChange(client.Change{Revision: 15})
	if r.fencingToken != 15 {
		t.Errorf("token %d, want 15", r.fencingToken)
	}
}

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// progressLines matches what a command prints only if it takes long.
var progressLines = regexp.MustCompile(`(?m)^.* …\n`)

// runWithStdin runs a command with an input. It returns the stdout, and the stderr without lines of progress.
func runWithStdin(ctx context.Context, stdin string, args ...string) (gotStdout, gotStderr string, err error) {
	var stdout, stderr bytes.Buffer
	root := rootCommand(nil)
	root.SetArgs(args)
	root.SetIn(strings.NewReader(stdin))
	root.SetOut(&stdout)
	root.SetErr(&stderr)
	err = root.ExecuteContext(ctx)
	return stdout.String(), progressLines.ReplaceAllString(stderr.String(), ""), err
}

// offlineSession returns the record of offline client number i.
func offlineSession(i int) store.SessionWrite {
	return store.SessionWrite{
		Key:     record.SessionKey{Namespace: "im", Presence: "android", Client: fmt.Sprintf("phone-%d", i)},
		Session: record.Session{Server: "rollcall/server-0", Incarnation: "1", Offline: true, Since: int64(1000 + i), LastSeen: int64(i)},
	}
}

func TestRestoreRecoversOfflineClientsAndPause(t *testing.T) {
	etcd := storetest.Start(t)
	etcdURL := "http://" + etcd.Endpoints()[0]
	open := func() *store.Store {
		s, err := store.Open(t.Context(), store.Config{Endpoints: etcd.Endpoints()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		return s
	}
	write := func(s *store.Store, writes ...store.SessionWrite) {
		t.Helper()
		for len(writes) > 0 {
			n := min(len(writes), store.MaxBatchSize)
			if _, err := s.WriteSessions(t.Context(), writes[:n]); err != nil {
				t.Fatal(err)
			}
			writes = writes[n:]
		}
	}
	online := func(s *store.Store, name string) store.SessionWrite {
		bucket, err := s.NewLeaseBucket(t.Context(), "rollcall/server-0", "2")
		if err != nil {
			t.Fatal(err)
		}
		return store.SessionWrite{
			Key:     record.SessionKey{Namespace: "im", Presence: "android", Client: name},
			Session: record.Session{Server: "rollcall/server-0", Incarnation: "2"}, Bucket: bucket.ID,
		}
	}

	s := open()
	var all []store.SessionWrite
	for i := range 300 {
		all = append(all, offlineSession(i))
	}
	write(s, append(all, online(s, "tablet"))...)
	if err := s.SetPause(t.Context(), record.FailoverPause{PausedBy: "ann", Reason: "new switches", Since: time.Date(2026, 3, 1, 3, 12, 7, 0, time.UTC)}); err != nil {
		t.Fatal(err)
	}
	backup, output, err := runWithStdin(t.Context(), "", "backup", "--etcd", etcdURL)
	if want := "Saved 300 offline clients. Rollcall is paused, since 2026-03-01 03:12:07 UTC by ann: new switches.\n"; err != nil || output != want {
		t.Fatalf("backup: %q, %v; want %q", output, err, want)
	}

	etcd.Wipe()
	s = open()
	write(s, online(s, "phone-7")) // this client has reconnected since the backup

	half := backup[:len(backup)/2]
	if _, _, err := runWithStdin(t.Context(), half, "restore", "--etcd", etcdURL); !errors.As(err, new(commandError)) || !strings.Contains(err.Error(), "the backup is incomplete") {
		t.Errorf("half of the backup: got error %v", err)
	}
	for _, step := range []struct{ name, wantPattern string }{
		{"the complete backup", `Restored \d+ of 300 clients\. The others .* Rollcall was already paused, since 2026-03-01 03:12:07 UTC by ann: new switches\.\n`},
		{"the same backup again", `Restored 0 of 300 clients\. .*\n`},
	} {
		if _, output, err := runWithStdin(t.Context(), backup, "restore", "--etcd", etcdURL); err != nil || !regexp.MustCompile("^"+step.wantPattern+"$").MatchString(output) {
			t.Errorf("%s: %q, %v; want %s", step.name, output, err, step.wantPattern)
		}
	}

	found := map[string]record.Session{}
	if _, err := s.ListPresence(t.Context(), "im", "android", func(k store.KeyedSession) error {
		found[k.Key.Client] = *k.Session
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for _, w := range all {
		got := found[w.Key.Client]
		if w.Key.Client == "phone-7" {
			if got.Offline {
				t.Errorf("phone-7 is online, but was restored as offline")
			}
			continue
		}
		if !got.Offline || got.Since != w.Session.Since || got.LastSeen != w.Session.LastSeen {
			t.Errorf("%s is %+v, was %+v", w.Key.Client, got, w.Session)
		}
	}
	if len(found) != len(all) {
		t.Errorf("got %d records, want %d: clients that were online aren't restored", len(found), len(all))
	}
}

func TestRestoreRefusesInvalidBackup(t *testing.T) {
	etcdURL := "http://" + strings.Join(storetest.StartEtcd(t), ",http://")
	for _, tt := range []struct{ name, in, wantErr string }{
		{"an empty backup", "", "the backup is incomplete"},
		{"a snapshot of etcd", "\x00\x01\x02", "line 1 is not from a backup"},
		{"a line of a later version", `{"quota": 3}`, "restore the backup with the version that made it"},
		{"a client that is online", `{"client": {"key": {"namespace": "im", "presence": "android", "client": "a"}, "session": {}}} {"end": 1}`, "only offline clients can be restored"},
	} {
		if _, _, err := runWithStdin(t.Context(), tt.in, "restore", "--etcd", etcdURL); !errors.As(err, new(commandError)) || !strings.Contains(err.Error(), tt.wantErr) {
			t.Errorf("%s: %v; want %q", tt.name, err, tt.wantErr)
		}
	}
}

// BenchmarkBackup saves offline clients from one etcd, and restores them into another.
func BenchmarkBackup(b *testing.B) {
	for _, clients := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint("clients=", clients), func(b *testing.B) {
			endpoints := storetest.StartEtcd(b)
			s, err := store.Open(b.Context(), store.Config{Endpoints: endpoints})
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			var all []store.SessionWrite
			for i := range clients {
				all = append(all, offlineSession(i))
			}
			for batch := range slices.Chunk(all, store.MaxBatchSize) {
				if _, err := s.WriteSessions(b.Context(), batch); err != nil {
					b.Fatal(err)
				}
			}
			run := func(command, stdin, endpoint string) (stdout string) {
				began := time.Now()
				stdout, _, err := runWithStdin(b.Context(), stdin, command, "--etcd", "http://"+endpoint)
				if err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(time.Since(began).Seconds()*1000, "ms-"+command)
				return stdout
			}
			for b.Loop() {
				run("restore", run("backup", "", endpoints[0]), storetest.StartEtcd(b)[0])
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

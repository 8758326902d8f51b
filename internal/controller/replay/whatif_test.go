package replay

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
)

// replayWith plays a recording with other settings for servers.
func replayWith(t testing.TB, recording []byte, change func(*v1alpha1.ServersSpec)) *Timeline {
	t.Helper()
	r, err := Read(bytes.NewReader(recording))
	if err != nil {
		t.Fatal(err)
	}
	s, err := r.ReplayWith(func(p *v1alpha1.Presence) error {
		if p.Spec.Servers != nil {
			change(p.Spec.Servers)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// failoversOf returns the last version of each Failover of a server.
func failoversOf(s *Timeline, server string) (all []FailoverProgress) {
	for _, m := range s.Entries {
		for _, f := range m.Failovers {
			if f.Server != server {
				continue
			}
			if n := len(all); n > 0 && all[n-1].Name == f.Name {
				all = all[:n-1]
			}
			all = append(all, f)
		}
	}
	return all
}

func TestReplayMovesClientsOnlyInModeAutomatic(t *testing.T) {
	for _, mode := range []string{"Advise", "Automatic"} {
		recording := recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300 mode="+mode+"\n20s stop server-1 for=30s\nend 100s\n")
		for _, to := range []v1alpha1.FailoverMode{v1alpha1.ModeAdvise, v1alpha1.ModeAutomatic} {
			t.Run(mode+" to "+string(to), func(t *testing.T) {
				s := replayWith(t, recording, func(spec *v1alpha1.ServersSpec) { spec.Failover.Mode = to })
				if len(s.Faults) != 1 || s.Faults[0].AffectedClients != 100 || s.Faults[0].DetectedAt.Sub(s.Faults[0].BeganAt) > 2*time.Second {
					t.Fatalf("faults: %+v", s.Faults)
				}
				all := failoversOf(s, "ns/server-1")
				if len(all) == 0 {
					t.Fatal("no Failover")
				}
				outcome, arrived := v1alpha1.ReasonAdvised, 0
				if to == v1alpha1.ModeAutomatic {
					outcome, arrived = v1alpha1.ReasonMoved, 100
				}
				if f := all[0]; f.State != outcome || f.ArrivedClients != arrived {
					t.Errorf("%+v", f)
				}
			})
		}
	}
}

func TestAShortPauseIsAFalseAlarm(t *testing.T) {
	recording := recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300 mode=Advise\n20s stop server-1 for=3s\nend 60s\n")
	was := readTimeline(t, recording)
	if len(was.Faults) != 1 || was.Faults[0].FalseAlarmReason == "" {
		t.Fatalf("faults: %+v", was.Faults)
	}
	c := compareTimelines(was, replayWith(t, recording, func(s *v1alpha1.ServersSpec) { s.Failover.Mode = v1alpha1.ModeAutomatic }))
	if c.WithNewSettings.FalseAlarms != 1 || c.WithNewSettings.NeedlesslyMovedClients == 0 || !strings.HasPrefix(c.Conclusion, "No: the new settings would have moved ") {
		t.Errorf("%s %+v", c.Conclusion, c.WithNewSettings)
	}
	if c := compareTimelines(was, replayWith(t, recording, setAnswerTime(5*time.Second))); c.WithNewSettings.Faults != 0 || !strings.HasPrefix(c.Conclusion, "Yes: the new settings would have led to 0 false alarms") {
		t.Errorf("with a longer answer time, there are %d faults: %s", c.WithNewSettings.Faults, c.Conclusion)
	}
}

func TestARecordingCanBePlayedSeveralTimesAtOnce(t *testing.T) {
	r, err := Read(bytes.NewReader(recordingAfter(t, recordScenario(t, hungServerScenario), 10*time.Second)))
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for n := range 4 {
		all.Go(func() {
			s, err := r.ReplayWith(func(p *v1alpha1.Presence) error {
				if p.Spec.Servers != nil {
					p.Spec.Servers.Overload.AnswerTime.Duration = time.Duration(n+1) * time.Second
				}
				return nil
			})
			if err != nil || len(s.Faults) != 1 {
				t.Errorf("%+v, %v", s, err)
			}
		})
	}
	all.Wait()
}

func TestReplaySkipsTimeWhenClockIsSet(t *testing.T) {
	b := bytes.NewBuffer(bytes.Clone(recordScenario(t, hungServerScenario)))
	later := time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
	if err := core.NewRecorder(b).WriteInput(later, core.StoreDataLost{}); err != nil {
		t.Fatal(err)
	}
	if s := replayWith(t, b.Bytes(), setAnswerTime(2*time.Second)); len(s.Faults) != 1 || !s.EndedAt.Equal(later) { // otherwise the replay would take hours
		t.Errorf("until %v, there are %d faults", s.EndedAt, len(s.Faults))
	}
}

func TestReplaySkipsTimeWhenClockIsSetDuringFailover(t *testing.T) {
	recording := recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300\n20s stop server-1 for=30s\n22s jump controller-0 by=800000h\nend 60s\n")
	s := replayWith(t, recording, setAnswerTime(time.Second))
	if len(s.Faults) == 0 || s.EndedAt.Sub(s.StartedAt) < 800000*time.Hour {
		t.Fatalf("%d faults until %v", len(s.Faults), s.EndedAt)
	}
	for _, m := range s.Entries {
		if at := m.At.Sub(s.StartedAt); at > time.Minute && at < 800000*time.Hour {
			t.Errorf("something changes after %v: %+v", at, m)
		}
	}
}

func TestCompareAnswersIfNewSettingsAreBetter(t *testing.T) {
	automatic := func(s *v1alpha1.ServersSpec) { s.Failover.Mode = v1alpha1.ModeAutomatic }
	hangs := "world servers=3 nodes=5 zones=3 clients=300 mode=Advise\n20s stop server-1 for=30s\nend 80s\n"
	for _, c := range []struct {
		name, scenario string
		change         func(*v1alpha1.ServersSpec)
		want           string
	}{
		{"nothing fails", "world servers=3 nodes=5 zones=3 clients=300 mode=Advise\nend 30s\n", automatic, "Yes, as far as the recording shows: nothing failed in 29 seconds"},
		{"a server hangs", hangs, automatic, "Yes: the new settings would have moved 100 clients off failed servers"},
		{"it is found later", hangs, setAnswerTime(3 * time.Second), "No: the new settings would have found failures 1."},
		{"only the new settings find it", "world servers=3 nodes=5 zones=3 clients=300 mode=Advise answerTime=2s\n20s slow server-1 by=800ms for=40s\nend 80s\n", setAnswerTime(500 * time.Millisecond), "Yes: the new settings would have found 1 failure"},
		{"clients were moved needlessly", "world servers=3 nodes=5 zones=3 clients=300\n20s stop server-1 for=3s\nend 60s\n", func(s *v1alpha1.ServersSpec) { s.Failover.Mode = v1alpha1.ModeAdvise }, "Yes: the new settings would have moved 0 clients needlessly"},
		{"no server could take its clients", "world servers=3 nodes=5 zones=3 clients=300 mode=Advise capacity=105\n20s stop server-1 for=30s\nend 80s\n", automatic, "No: "},
	} {
		t.Run(c.name, func(t *testing.T) {
			recording := recordScenario(t, c.scenario)
			if got := compareTimelines(readTimeline(t, recording), replayWith(t, recording, c.change)).Conclusion; !strings.HasPrefix(got, c.want) {
				t.Error(got)
			} else {
				t.Log(got)
			}
		})
	}
}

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

// with plays a recording with other settings for servers.
func with(t testing.TB, recording []byte, change func(*v1alpha1.ServersSpec)) *Story {
	t.Helper()
	r, err := Read(bytes.NewReader(recording))
	if err != nil {
		t.Fatal(err)
	}
	s, err := r.Play(func(p *v1alpha1.Presence) error {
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

// failoversOf are the last versions of the Failovers of a server.
func failoversOf(s *Story, server string) (all []Failover) {
	for _, m := range s.Moments {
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
				s := with(t, recording, func(spec *v1alpha1.ServersSpec) { spec.Failover.Mode = to })
				if len(s.Faults) != 1 || s.Faults[0].Clients != 100 || s.Faults[0].Found.Sub(s.Faults[0].Began) > 2*time.Second {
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
				if f := all[0]; f.State != outcome || f.Arrived != arrived {
					t.Errorf("%+v", f)
				}
			})
		}
	}
}

func TestAShortPauseIsAFalseAlarm(t *testing.T) {
	recording := recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300 mode=Advise\n20s stop server-1 for=3s\nend 60s\n")
	was := play(t, recording)
	if len(was.Faults) != 1 || was.Faults[0].FalseAlarm == "" {
		t.Fatalf("faults: %+v", was.Faults)
	}
	c := compare(was, with(t, recording, func(s *v1alpha1.ServersSpec) { s.Failover.Mode = v1alpha1.ModeAutomatic }))
	if c.Changed.FalseAlarms != 1 || c.Changed.Needless == 0 || !strings.HasPrefix(c.Answer, "No: the new settings would have moved ") {
		t.Errorf("%s %+v", c.Answer, c.Changed)
	}
	if c := compare(was, with(t, recording, answerTime(5*time.Second))); c.Changed.Faults != 0 || !strings.HasPrefix(c.Answer, "Yes: the new settings would have led to 0 false alarms") {
		t.Errorf("with a longer answer time, there are %d faults: %s", c.Changed.Faults, c.Answer)
	}
}

func TestARecordingCanBePlayedSeveralTimesAtOnce(t *testing.T) {
	r, err := Read(bytes.NewReader(rest(t, recordScenario(t, hung), 10*time.Second)))
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for n := range 4 {
		all.Go(func() {
			s, err := r.Play(func(p *v1alpha1.Presence) error {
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
	b := bytes.NewBuffer(bytes.Clone(recordScenario(t, hung)))
	later := time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
	if err := core.NewRecorder(b).Input(later, core.Rewound{}); err != nil {
		t.Fatal(err)
	}
	if s := with(t, b.Bytes(), answerTime(2*time.Second)); len(s.Faults) != 1 || !s.Ended.Equal(later) { // otherwise the replay would take hours
		t.Errorf("until %v, there are %d faults", s.Ended, len(s.Faults))
	}
}

func TestReplaySkipsTimeWhenClockIsSetDuringFailover(t *testing.T) {
	recording := recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300\n20s stop server-1 for=30s\n22s jump controller-0 by=800000h\nend 60s\n")
	s := with(t, recording, answerTime(time.Second))
	if len(s.Faults) == 0 || s.Ended.Sub(s.Began) < 800000*time.Hour {
		t.Fatalf("%d faults until %v", len(s.Faults), s.Ended)
	}
	for _, m := range s.Moments {
		if at := m.At.Sub(s.Began); at > time.Minute && at < 800000*time.Hour {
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
		{"it is found later", hangs, answerTime(3 * time.Second), "No: the new settings would have found failures 1."},
		{"only the new settings find it", "world servers=3 nodes=5 zones=3 clients=300 mode=Advise answerTime=2s\n20s slow server-1 by=800ms for=40s\nend 80s\n", answerTime(500 * time.Millisecond), "Yes: the new settings would have found 1 failure"},
		{"clients were moved needlessly", "world servers=3 nodes=5 zones=3 clients=300\n20s stop server-1 for=3s\nend 60s\n", func(s *v1alpha1.ServersSpec) { s.Failover.Mode = v1alpha1.ModeAdvise }, "Yes: the new settings would have moved 0 clients needlessly"},
		{"no server could take its clients", "world servers=3 nodes=5 zones=3 clients=300 mode=Advise capacity=105\n20s stop server-1 for=30s\nend 80s\n", automatic, "No: "},
	} {
		t.Run(c.name, func(t *testing.T) {
			recording := recordScenario(t, c.scenario)
			if got := compare(play(t, recording), with(t, recording, c.change)).Answer; !strings.HasPrefix(got, c.want) {
				t.Error(got)
			} else {
				t.Log(got)
			}
		})
	}
}

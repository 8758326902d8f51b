package replay

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func setAnswerTime(d time.Duration) func(*v1alpha1.ServersSpec) {
	return func(s *v1alpha1.ServersSpec) { s.Overload.AnswerTime.Duration = d }
}

// Observers judge answers with the settings that are valid at that time. So a replay with another answer
// time must find what a real controller finds if its observers use that answer time.
func TestReplayWithOtherAnswerTimeMatchesRealRun(t *testing.T) {
	limits := []time.Duration{100 * time.Millisecond, 500 * time.Millisecond, 2 * time.Second}
	for name, fault := range map[string]string{"hung": "stop server-1 for=40s", "slow": "slow server-1 by=300ms for=40s"} {
		recordings := map[time.Duration][]byte{}
		for _, limit := range limits {
			recordings[limit] = recordScenario(t, scenarioWithFault(limit.String(), fault))
		}
		for _, was := range limits {
			for _, now := range limits {
				t.Run(fmt.Sprint(name, " ", was, " to ", now), func(t *testing.T) {
					got, truth := replayWith(t, recordings[was], setAnswerTime(now)).Faults, readTimeline(t, recordings[now]).Faults
					if len(got) != len(truth) {
						t.Fatalf("got %d faults, want %d", len(got), len(truth))
					}
					for i, f := range got {
						if r := truth[i]; f.Subject != r.Subject || f.DetectedAt.Sub(r.DetectedAt).Abs() > time.Second {
							t.Errorf("got %s at %v, want %s at %v", f.Subject, f.DetectedAt, r.Subject, r.DetectedAt)
						}
					}
				})
			}
		}
	}
}

func scenarioWithFault(answerTime, fault string) string {
	return "world servers=3 nodes=5 zones=3 clients=300 answerTime=" + answerTime + "\n20s " + fault + "\nend 80s\n"
}

func TestReplayNamesSettingsItCannotSimulate(t *testing.T) {
	recording := recordScenario(t, hungServerScenario)
	s := replayWith(t, recording, func(s *v1alpha1.ServersSpec) { s.Port.IntVal, s.Overload.Observers = 99, 5 })
	if len(s.Caveats) != 2 || !strings.Contains(s.Caveats[0], "servers.port of Presence ns/servers") {
		t.Errorf("%q", s.Caveats)
	}
	if s := replayWith(t, recording, setAnswerTime(20*time.Millisecond)); len(s.Caveats) != 1 || !strings.Contains(s.Caveats[0], "3 servers") {
		t.Errorf("%q", s.Caveats)
	}
}

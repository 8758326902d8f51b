package e2e

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// minRightCauses is how many of the planted faults must get the right cause. None may get a wrong one.
const minRightCauses = 9

// plantedFault is a fault with a known cause.
type plantedFault struct {
	// name is the name of the subtest, and of its objects. description and program are cells of the table.
	name, description, program string
	// want is the right reason, and words are a part of the right sentence.
	want  v1alpha1.CauseReason
	words string
	run   func(*causeRun)
}

// plantedFaults returns groups of faults that run at the same time. Each has its victim on another node.
func plantedFaults() [][]plantedFault {
	const gunicorn, threads, node = "gunicorn", "gunicorn, `gthread`", "Node"
	return [][]plantedFault{{
		{"node-loop", "an endless loop", node, v1alpha1.CauseBurnsCPU, "burns CPU", func(r *causeRun) {
			r.plantInProgram(workload{Program: r.nodeServer()}, "spin")
		}},
		{"stopped", "SIGSTOP", "nginx", v1alpha1.CauseIdle, "is stopped", func(r *causeRun) {
			r.plantStop(workload{Program: r.programs.nginxCommandWith("nginx-workers.conf")})
		}},
		{"deadlock-poll", "a deadlock, with an open `BLPOP`", threads, v1alpha1.CauseIdle, "deadlock", func(r *causeRun) {
			r.plantInProgram(workload{Program: r.gunicornServer(gthreadFlags, "LONG_POLL="+r.startRedis())}, "deadlock")
		}},
	}, {
		{"gunicorn-loop", "an endless loop under a CPU limit", gunicorn, v1alpha1.CauseBurnsCPU, "burns CPU", func(r *causeRun) {
			r.plantInProgram(workload{Program: r.gunicornServer(""), CPU: "400m"}, "spin")
		}},
		{"stopped-poll", "SIGSTOP, with an open `BLPOP`", node, v1alpha1.CauseIdle, "is stopped", func(r *causeRun) {
			r.plantStop(workload{Program: r.nodeServer("LONG_POLL=" + r.startRedis())})
		}},
		{"own-peer", "a Redis that only this pod uses is stopped", gunicorn, v1alpha1.CauseWaitsForPeer, "own-peer-redis." + stuckNamespace + ":8080", (*causeRun).plantOwnPeer},
	}, {
		{"quota", "a tight CPU quota under load", gunicorn, v1alpha1.CauseThrottled, "throttled", (*causeRun).plantQuota},
		{"deadlock", "a blocked event loop", node, v1alpha1.CauseIdle, "deadlock", func(r *causeRun) {
			r.plantInProgram(workload{Program: r.nodeServer()}, "deadlock")
		}},
		{"shared-peer", "a Redis that all pods use is stopped", threads, v1alpha1.CauseWaitsForPeer, "shared-peer-redis." + stuckNamespace + ":8080", (*causeRun).plantSharedPeer},
	}, {
		{"thrashing", "thrashing at the memory limit", gunicorn, v1alpha1.CauseMemoryLimit, "memory limit", (*causeRun).plantThrashing},
	}}
}

// TestHangCauses plants ten faults in real programs, and checks the causes that Rollcall names. To run one:
// hack/e2e '^TestHangCauses$/node-loop'
func TestHangCauses(t *testing.T) {
	s := &stuckSuite{testEnv: requireCluster(t), rows: map[string][]string{}}
	s.requireHostPrograms(t)
	s.createNamespace(t, stuckNamespace)
	s.installWithTimeline(t, stuckNamespace)
	defer s.saveTimeline(t, "hang-causes", time.Now())

	var runs sync.Map // by name
	for _, group := range plantedFaults() {
		var cases []stuckCase
		for node, f := range group {
			cases = append(cases, stuckCase{name: f.name, run: func(r *stuckRun) {
				run := &causeRun{stuckRun: r, victimNode: node, action: "-"}
				runs.Store(f.name, run)
				f.run(run)
			}})
		}
		s.runGroup(t, cases)
	}

	faults, right := slices.Concat(plantedFaults()...), 0
	rows := [][]string{{"fault", "program", "reason", "sentence", "what Rollcall did"}}
	for _, f := range faults {
		stored, ran := runs.Load(f.name)
		if !ran {
			continue
		}
		r := stored.(*causeRun)
		isRight := r.cause.Reason == f.want && strings.Contains(r.cause.Message, f.words)
		if isRight {
			right++
		} else if r.cause.Reason != "" && r.cause.Reason != v1alpha1.CauseUnknown {
			t.Errorf("%s: the cause is %s (%s), want %s and %q", f.name, r.cause.Reason, r.cause.Message, f.want, f.words)
		}
		rows = append(rows, []string{f.description + missedMarker(!isRight), f.program, fmt.Sprintf("`%s`", cmp.Or(r.cause.Reason, "-")), cmp.Or(r.cause.Message, "-"), r.action})
	}
	text, docsText := markdownTable(rows), ""
	if len(rows) > len(faults) {
		docsText = text
	}
	publishResults(t, "hang-causes", text, docsText)
	if missed := len(rows) - 1 - right; missed > len(faults)-minRightCauses {
		t.Errorf("%d of %d faults got the right cause, want %d of %d", right, len(rows)-1, minRightCauses, len(faults))
	}
}

package e2e

import (
	"slices"
	"sync"
	"testing"
	"time"
)

// The NetworkPolicy of one case applies to all pods of its namespace, so that case has its own.
const stuckNamespace, stuckPolicyNamespace = "stuck", "stuck-policy"

// stuckCase is a set-up in which clients could wait although Rollcall reports nothing, or success.
type stuckCase struct {
	// name is the name of the subtest, and of the case's objects. description and program are cells of the table.
	name, description, program string
	run                        func(*stuckRun)
}

// stuckSuite runs cases on one installation, and collects their rows.
type stuckSuite struct {
	*testEnv
	rowsMu sync.Mutex
	rows   map[string][]string // by the name of the case
}

// TestStuck tests with real programs that Rollcall frees stuck clients, or says why it can't. To run one case:
// hack/e2e '^TestStuck$/services/sidecar-istio'
func TestStuck(t *testing.T) {
	s := &stuckSuite{testEnv: requireCluster(t), rows: map[string][]string{}}
	s.requireHostPrograms(t)
	s.createNamespace(t, stuckNamespace)
	s.createNamespace(t, stuckPolicyNamespace)
	s.installWithTimeline(t, stuckNamespace, "--set", "controller.evictServers=true")
	defer s.saveTimeline(t, stuckNamespace, time.Now())

	// Rollcall waits longer if pods of several Presences stall on one node. So the cases of a group have their victims
	// on different nodes. With larger groups, healthy pods wait for the two cores of a small machine.
	t.Run("services", func(t *testing.T) {
		groups := [][]stuckCase{
			{onlyPodCase(0), stalledWorkerCase(1), policyCase()},
			{secondPortCase(0), redisScriptCase(2)},
			{istioCase(1), nginxWorkerCase(2)},
			{healthPortCase(0), gunicornWorkerCase(2)},
			{linkerdCase(1), stoppedNodeWorkerCase(2)},
			{blockedNodeWorkerCase(2)},
		}
		slowest := []stuckCase{fewConnectionsCase()}
		var background sync.WaitGroup
		background.Go(func() { s.runGroup(t, slowest) })
		for _, group := range groups {
			s.runGroup(t, group)
		}
		background.Wait()
		s.publish(t, "stuck", slices.Concat(append(groups, slowest)...))
	})
	t.Run("replicas", func(t *testing.T) {
		// Redis's pools open few connections, so its victim can be on either of two nodes.
		group := []stuckCase{postgresReplicaCase(0), redisReplicaCase(1, 2)}
		s.runGroup(t, group)
		s.publish(t, "replicas", group)
	})
}

// runGroup runs cases at the same time. t.Parallel would run only one for each core.
func (s *stuckSuite) runGroup(t *testing.T, cases []stuckCase) {
	var starting, measuring, running sync.WaitGroup
	starting.Add(len(cases))
	measuring.Add(len(cases))
	for _, c := range cases {
		running.Go(func() {
			started, measured := sync.OnceFunc(starting.Done), sync.OnceFunc(measuring.Done)
			end := func() { started(); measured() }
			defer end() // The case may not be selected.
			t.Run(c.name, func(t *testing.T) {
				r := s.newStuckRun(t, c.name)
				r.waitForGroup = func() {
					started()
					starting.Wait()
					mustSleep(t, stuckSettleDuration)
				}
				// Deleting pods takes so much CPU time that the clients of other cases would wait for seconds.
				defer measuring.Wait()
				defer end()
				defer s.addRow(c, r)
				c.run(r)
			})
		})
	}
	running.Wait()
}

func (s *stuckSuite) addRow(c stuckCase, r *stuckRun) {
	s.rowsMu.Lock()
	defer s.rowsMu.Unlock()
	s.rows[c.name] = []string{
		c.description + missedMarker(r.t.Failed()), c.program, r.result.waited, r.result.servedAfter, r.result.twinServedAfter, r.result.othersFailed, joinOrDash(r.result.said),
	}
}

// publish writes the table of the cases that have run. The documentation only gets a complete table.
func (s *stuckSuite) publish(t *testing.T, name string, cases []stuckCase) {
	t.Helper()
	rows := [][]string{{"case", "program", "clients that waited", "90 % served again after", "without Rollcall", "failed requests of other clients", "what Rollcall said"}}
	for _, c := range cases {
		if row, ran := s.rows[c.name]; ran {
			rows = append(rows, row)
		}
	}
	text, docsText := markdownTable(rows), ""
	if len(rows) > len(cases) {
		docsText = text
	}
	publishResults(t, name, text, docsText)
}

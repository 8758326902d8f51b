package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/results"
)

// report collects what the soak has seen.
type report struct {
	mu sync.Mutex
	// activities has the latest operation of each program, and reasons what its Presence has said.
	activities map[string]string
	reasons    map[string][]string
	// wasHealthy shows that Rollcall has really watched a program: its Presence was once healthy with the recommended
	// settings.
	wasHealthy map[string]bool
	programs   []programResult
	failovers  []observedFailover
	restarts   int
	problems   []error
	// usages are measured after each group.
	usages []map[string]usage
}

type programResult struct {
	program
	length time.Duration
	// rounds is how often each operation has happened.
	rounds        int
	watched, twin loads
}

type observedFailover struct {
	v1alpha1.Failover
	// after is the latest operation of the pod's program when the Failover appeared.
	after string
}

// resets counts the connections that a Failover has closed without a handover or a drain. A Failover of a node resets
// all that it moves.
func (f observedFailover) resets() int32 {
	if f.OfNode() {
		return f.Status.Moved
	}
	if f.Status.Severed == nil {
		return 0
	}
	return f.Status.Severed.Connections - f.Status.Severed.HandedOver - f.Status.Severed.Drained
}

func newReport() *report {
	return &report{activities: map[string]string{}, reasons: map[string][]string{}, wasHealthy: map[string]bool{}}
}

func (r *report) begin(program, activity string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	logf("%s: %s", program, activity)
	r.activities[program] = activity
}

func (r *report) addProgram(p programResult) {
	r.mu.Lock()
	defer r.mu.Unlock()
	logf("%s: between rollouts, %v runs had no error, and %v in the twin", p.name, p.watched.betweenRollouts, p.twin.betweenRollouts)
	for side, texts := range map[string][]string{"with the label": p.watched.errors, "in the twin": p.twin.errors} {
		for _, text := range texts {
			logf("%s: %s, a run has failed at %s", p.name, side, text)
		}
	}
	r.programs = append(r.programs, p)
}

func (r *report) addRestart() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.restarts++
}

func (r *report) addProblem(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = append(r.problems, err)
}

// programOf returns the program of a pod or a Presence, such as etcd for etcd-0 and etcd.derived.
func programOf(name string) string { return name[:strings.IndexAny(name+".", "-.")] }

func (r *report) note(failovers []v1alpha1.Failover, presences []v1alpha1.Presence) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range failovers {
		if i := slices.IndexFunc(r.failovers, func(known observedFailover) bool { return known.UID == f.UID }); i >= 0 {
			r.failovers[i].Failover = f
			continue
		}
		logf("Rollcall: a Failover of %s: %s", f.Spec.Server, f.Spec.Evidence)
		r.failovers = append(r.failovers, observedFailover{f, cmp.Or(r.activities[programOf(f.Spec.Server)], "a restart of Rollcall")})
	}
	for _, p := range presences {
		if p.Namespace == systemNamespace || p.Spec.Servers == nil {
			continue
		}
		program := programOf(p.Name)
		if reason := p.Status.Reason; reason != "" && !slices.Contains(r.reasons[program], reason) {
			logf("Rollcall: %s says %s", p.Name, reason)
			r.reasons[program] = append(r.reasons[program], reason)
		}
		if hasRecommendedSettings(p.Spec.Servers) && meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionHealthy) {
			r.wasHealthy[program] = true
		}
	}
}

func hasRecommendedSettings(s *v1alpha1.ServersSpec) bool {
	f := s.Failover
	return f.Mode == v1alpha1.ModeAutomatic && f.HandsOver() && f.OnErrors && f.OnSlowAnswers && s.FollowEndpoints != nil
}

// check returns the harm that Rollcall has done, and the reasons why the soak may have missed some.
func (r *report) check() error {
	errs := slices.Clone(r.problems)
	for _, f := range r.failovers {
		if f.resets() > 0 {
			errs = append(errs, fmt.Errorf("the Failover of %s has reset %d connections", f.Spec.Server, f.resets()))
		} else if slices.Contains(programsWithSessions, programOf(f.Spec.Server)) {
			errs = append(errs, fmt.Errorf("%s has sessions and no fault, but has got a Failover", f.Spec.Server))
		}
	}
	for _, p := range r.programs {
		watched, twin := p.watched.betweenRollouts, p.twin.betweenRollouts
		if watched.passed+p.watched.inRollouts.passed == 0 {
			errs = append(errs, fmt.Errorf("the load of %s has never passed", p.name))
		}
		if watched.isWorseThan(twin) {
			errs = append(errs, fmt.Errorf("between rollouts, the load of %s has passed in %v runs, and in the twin in %v", p.name, watched, twin))
		}
		if !r.wasHealthy[p.name] {
			errs = append(errs, fmt.Errorf("%s has never had a healthy Presence with the recommended settings", p.name))
		}
	}
	if len(r.usages) > 1 {
		for name, u := range r.usages[len(r.usages)-1] {
			if err := u.checkGrowth(r.usages[0][name]); err != nil {
				errs = append(errs, fmt.Errorf("the container %s: %w", name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// format returns the report as Markdown.
func (r *report) format() string {
	verdict := "The soak passed."
	if err := r.check(); err != nil {
		verdict = "The soak FAILED: " + strings.ReplaceAll(err.Error(), "\n", "; ") + "."
	}
	return fmt.Sprintf("%s Rollcall's pods restarted %d times.\n\n## Programs\n\n%s\n## Failovers\n\n%s\n## Rollcall after each group\n\n%s",
		verdict, r.restarts, r.formatPrograms(), r.formatFailovers(), r.formatUsages())
}

func (r *report) formatPrograms() string {
	rows := [][]string{{"program", "pods", "minutes", "operations", "times each", "runs without an error between rollouts", "in the twin", "runs without an error in rollouts", "in the twin", "its Presences said"}}
	for _, p := range r.programs {
		var operations []string
		for _, o := range p.operations {
			operations = append(operations, o.text)
		}
		rows = append(rows, []string{
			p.name, fmt.Sprint(p.replicas), fmt.Sprintf("%.0f", p.length.Minutes()), strings.Join(append(operations, "a rollout"), ", "), fmt.Sprint(p.rounds),
			p.watched.betweenRollouts.String(), p.twin.betweenRollouts.String(), p.watched.inRollouts.String(), p.twin.inRollouts.String(),
			cmp.Or(strings.Join(r.reasons[p.name], ", "), "nothing"),
		})
	}
	return results.Table(rows)
}

func (r *report) formatFailovers() string {
	if len(r.failovers) == 0 {
		return "There was none.\n"
	}
	rows := [][]string{{"of", "after", "reason", "evidence", "cause", "connections reset"}}
	for _, f := range r.failovers {
		cause := "none named"
		if f.Status.Cause != nil {
			cause = f.Status.Cause.Message
		}
		rows = append(rows, []string{f.Spec.Server, f.after, string(f.Spec.Reason), cmp.Or(f.Spec.Evidence, "none"), cause, fmt.Sprint(f.resets())})
	}
	return results.Table(rows)
}

func (r *report) formatUsages() string {
	if len(r.usages) == 0 {
		return "No group has ended.\n"
	}
	rows := [][]string{{"container", "heap goal, MiB", "resident, MiB", "descriptors", "goroutines"}}
	for _, name := range slices.Sorted(maps.Keys(r.usages[0])) {
		series := func(figure func(usage) float64) string {
			var cells []string
			for _, usages := range r.usages {
				cells = append(cells, fmt.Sprintf("%.0f", figure(usages[name])))
			}
			return strings.Join(cells, ", ")
		}
		rows = append(rows, []string{
			name, series(func(u usage) float64 { return u.heapMiB }), series(func(u usage) float64 { return u.residentMiB }),
			series(func(u usage) float64 { return u.descriptors }), series(func(u usage) float64 { return u.goroutines }),
		})
	}
	return results.Table(rows)
}

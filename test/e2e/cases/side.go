package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// sideLabel marks the namespaces of the sides.
const sideLabel = "e2e.rollcall.dev/side"

// side is one copy of a case's servers and clients, in a namespace of its own.
type side struct {
	*attempt
	// role is watched, twin, or the name of a rival. spec is the case, with the changes of the rival.
	role string
	spec testCase
	// dir is a directory of this machine, which the pods see as $SCRATCH.
	namespace, dir string
	victims        []victim
	// callees has the pods that each pod of the chain calls when the case begins.
	callees map[string][]string
	// podsBefore are the pods of web when the scoring begins, at scoredFrom.
	podsBefore          []corev1.Pod
	scoredFrom, faultAt time.Time
	// terminatedAfter is set by waitForTermination, and drainedPods by countDrainedPods.
	terminatedAfter time.Duration
	drainedPods     int
}

// victim is a pod with a fault. server is its name, or POD/PID if only one process has the fault.
type victim struct {
	pod    *corev1.Pod
	server string
}

func (a *attempt) newSides() (all []*side) {
	suffix := rand.N(100_000_000)
	for _, r := range append([]rival{{name: "watched"}, {name: "twin"}}, a.testCase.rivals...) {
		s := &side{attempt: a, role: r.name, spec: *a.testCase, namespace: fmt.Sprintf("%s-%08d", r.name, suffix), callees: map[string][]string{}}
		if r.change != nil {
			r.change(&s.spec)
		}
		// Not in the directory for temporary files, which may be in memory, or closed to PostgreSQL's user.
		s.dir = "/var/tmp/rollcall-e2e-" + s.namespace
		all = append(all, s)
	}
	return all
}

func (s *side) isWatched() bool { return isRollcall(s.role) }

// tiersNamespace is the namespace of the chain.
func (s *side) tiersNamespace() string {
	if s.spec.chain.isApart {
		return s.namespace + "-tiers"
	}
	return s.namespace
}

func (s *side) namespaces() []string {
	return slices.Compact([]string{s.namespace, s.tiersNamespace()})
}

func (s *side) namespaceOf(serverName string) string {
	if s.spec.chain.has(serverName) {
		return s.tiersNamespace()
	}
	return s.namespace
}

// isVictim reports whether a server that has answered a client has the fault.
func (s *side) isVictim(server string) bool {
	return slices.ContainsFunc(s.victims, func(v victim) bool { return server == v.server || strings.HasPrefix(server, v.server+"/") })
}

// isAffected reports whether a pod or a node has the fault, in at least one process.
func (s *side) isAffected(name string) bool {
	return slices.Contains(s.failedNodes(), name) || slices.ContainsFunc(s.victims, func(v victim) bool { return v.pod.Name == name })
}

// pods lists the pods of a server that aren't being deleted. With "", it lists those of all servers in web's namespace.
func (s *side) pods(ctx context.Context, serverName string) ([]corev1.Pod, error) {
	var list corev1.PodList
	err := s.api.List(ctx, &list, client.InNamespace(s.namespaceOf(serverName)))
	return slices.DeleteFunc(list.Items, func(p corev1.Pod) bool {
		return p.DeletionTimestamp != nil || isOfClients(p.Labels["app"]) || serverName != "" && p.Labels["app"] != serverName
	}), err
}

// kubectl runs kubectl in the side's namespace.
func (s *side) kubectl(ctx context.Context, format string, args ...any) error {
	return s.run(ctx, "kubectl %s -n %s", fmt.Sprintf(format, args...), s.namespace)
}

// writeFile writes a file of $SCRATCH in one step, so that no pod reads a part of it.
func (s *side) writeFile(name, text string) error {
	draft := filepath.Join(s.dir, "draft-"+filepath.Base(name))
	return errors.Join(os.WriteFile(draft, []byte(text), 0o644), os.Rename(draft, filepath.Join(s.dir, name)))
}

// events reads the log of a group of clients.
func (s *side) events(group int) ([]event, error) {
	log, err := os.ReadFile(filepath.Join(s.dir, logName(group)))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return parseEvents(string(log))
}

func logName(group int) string { return fmt.Sprint("clients-", group) }

// clientsByServer counts the clients of web by the server that has last answered them.
func (s *side) clientsByServer() (map[string]int, error) {
	counts := map[string]int{}
	for i, group := range s.spec.clients {
		all, err := s.events(i)
		if err != nil {
			return nil, err
		}
		for _, server := range lastServers(all) {
			if group.serverName == "" {
				counts[server]++
			}
		}
	}
	return counts, nil
}

// beginScoring notes the state before the fault, and starts the clients that wait for the victim's name.
func beginScoring(ctx context.Context, s *side) (err error) {
	if s.podsBefore, err = s.pods(ctx, "web"); err != nil {
		return err
	}
	s.scoredFrom = time.Now()
	if s.faultAt = s.scoredFrom; len(s.victims) == 0 {
		return nil
	}
	words := []string{s.victims[0].server, s.victims[0].pod.Status.PodIP}
	for _, pod := range s.podsBefore {
		if !s.isAffected(pod.Name) {
			words = append(words, pod.Status.PodIP)
		}
	}
	return s.writeFile("victim", strings.Join(words, " ")+"\n")
}

// outcome scores the clients.
func (s *side) outcome(ctx context.Context, until time.Time) (o sideOutcome, err error) {
	sc := scoring{from: s.scoredFrom, faultAt: s.faultAt, until: until, isVictim: s.isVictim, stored: map[string]bool{}}
	records, _ := os.ReadFile(filepath.Join(s.dir, "stored")) // most cases store nothing
	for record := range strings.FieldsSeq(string(records)) {
		sc.stored[record] = true
	}
	var ofAllGroups []event
	var requests []request
	o.visits = map[string]visit{}
	for i, group := range s.spec.clients {
		all, err := s.events(i)
		if err != nil {
			return o, err
		}
		if len(all) == 0 {
			return o, fmt.Errorf("the clients %q haven't started", group.text)
		}
		g := groupScore{group, sc.scoreGroup(group, all), sc.mostMovesOf(all)}
		if o.groups = append(o.groups, g); group.isScraper {
			continue
		}
		o.score, ofAllGroups = o.add(g.score), append(ofAllGroups, all...)
		if !group.isSlow && !group.isStream {
			o.answerTimes = append(o.answerTimes, sc.answerTimesOf(all)...)
			requests = append(requests, sc.requestsOf(all)...)
		}
		if group.keepsConnection && proxyAddresses[group.route] == "" {
			o.mostMoves = max(o.mostMoves, g.mostMoves)
		}
		if group.isCountable() {
			sc.addVisits(o.visits, all)
		}
	}
	o.tail = sc.tailOf(requests)
	o.timeline, o.terminatedAfter, o.drainedPods = sc.timelineOf(ofAllGroups), s.terminatedAfter, s.drainedPods
	pods, err := s.pods(ctx, "web")
	if err != nil {
		return o, err
	}
	for _, before := range s.podsBefore {
		o.addedHooks = append(o.addedHooks, before.Annotations[v1alpha1.PreStopAddedAnnotation])
		if i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.UID == before.UID }); i >= 0 {
			o.restarts += int(pods[i].Status.ContainerStatuses[0].RestartCount - before.Status.ContainerStatuses[0].RestartCount)
		} else {
			o.restarts++
			o.lostPods++
		}
	}
	o.clientsByServer, err = s.clientsByServer()
	return o, err
}

// emptySide deletes the objects of a side. It waits for the pods, because their end would disturb the next case. So
// would the deletion of the namespace, which therefore stays until the run ends.
func emptySide(ctx context.Context, s *side) error {
	err := inParallel(s.namespaces(), func(namespace string) error { return s.emptyNamespace(ctx, namespace) })
	return errors.Join(err, os.RemoveAll(s.dir))
}

func (s *side) emptyNamespace(ctx context.Context, namespace string) error {
	for _, kind := range []client.Object{&v1alpha1.Presence{}, &corev1.Service{}, &appsv1.Deployment{}, &appsv1.StatefulSet{}} {
		if err := s.api.DeleteAllOf(ctx, kind, client.InNamespace(namespace)); client.IgnoreNotFound(err) != nil && !meta.IsNoMatchError(err) {
			return err
		}
	}
	return await(ctx, "the pods of "+namespace+" to end", startLimit, func() error {
		var list corev1.PodList
		return errors.Join(s.api.List(ctx, &list, client.InNamespace(namespace)), unless(len(list.Items) == 0, "%d are left", len(list.Items)))
	})
}

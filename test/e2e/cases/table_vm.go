package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// vmKey is the label and the taint of the node that `lab add-vm` adds.
const vmKey = "lab/vm"

// goHTTPOnAllNodes has a pod on each of three nodes, and one on the virtual machine. hack/e2e loads its image.
var goHTTPOnAllNodes = server{
	text: goHTTP.text, image: "rollcall-dev/e2e-service:dev", container: []string{"args: [serve]"},
	replicas: zoneCount + 1, pod: []string{"tolerations: [{key: " + vmKey + ", operator: Exists}]"},
}

// vmCases are the cases of `hack/e2e cases -vm`. The machine is emulated and slow, so each step waits for its result,
// and no expectation has a time. The clients ask rarely, and the Presence is patient, so that the pod fails only by
// its faults.
var vmCases = []testCase{{
	name: "vm-node", hasVM: true, weight: saturating, needs: withoutTolerations, prepare: prepareVM,
	server: goHTTPOnAllNodes, presence: presenceWith(handoverSettings, "overload: {answerTime: 2s, window: 4s}"),
	clients: []clients{keptAlive(48).each(6 * time.Second), events(32), fresh(4).each(2 * time.Second)},
	prelude: inOrder(chooseVictimOnVM, toVictim(checkIsolation)),
	fault: ofPod("a pod on a node with cgroups v2, systemd and AppArmor is stopped, and later has 1 % of a CPU", stop, onlyWatched(
		waitUntilClientsLeave, afterFault(sendSignal("CONT")), recovery, afterFault(limitCPU(1)), waitForCause(v1alpha1.CauseThrottled))),
	want: []expectation{resetsStreams, handsOver, savesRequests},
}, {
	name: "vm-downloads", hasVM: true, weight: saturating, needs: withoutTolerations, prepare: prepareVM,
	server: goHTTPOnAllNodes, presence: presenceWith(handoverSettings, "overload: {answerTime: 2s, window: 4s}"),
	clients: []clients{downloads(downloadCount)}, prelude: chooseVictimOnVM,
	fault: ofPod("a pod on a node with cgroups v2 is stopped, and its clients begin slow downloads", stop, beginDownloads, onlyWatched(watchSevererMemory)),
	want:  []expectation{handsOver, lossless},
}}

// downloadCount downloads exceed the severer's memory limit. Their clients read more slowly than the emulated machine can
// relay, which is about 2 MB/s. Otherwise no data would wait in the severer.
const downloadCount = 100

// downloads begin when the victim has stopped.
func downloads(count int) clients {
	c := goClients("downloads of 1.5 MB at 10 kB/s", "download -every 0s", count).onlyTo(straightToVictim)
	c.isSlow, c.startFile = true, stoppedFile
	return c
}

// stoppedFile says that the victim has stopped. A signal can take many seconds to reach the virtual machine.
const stoppedFile = "stopped"

func beginDownloads(_ context.Context, s *side) error { return s.writeFile(stoppedFile, "yes\n") }

// memoryScript prints what the container $1 uses in its sockets, its peak, its limit, and how often it has reached that limit.
const memoryScript = `cd "/sys/fs/cgroup$(systemctl show --value -p ControlGroup "cri-containerd-$1.scope")"
echo $(sed -n 's/^sock //p' memory.stat) $(cat memory.peak memory.max) $(sed -n 's/^max //p' memory.events)`

// watchSevererMemory waits until the downloads have ended. The victim's severer must stay below its limit meanwhile,
// although cgroups v2 count its sockets.
func watchSevererMemory(ctx context.Context, s *side) error {
	node := s.victims[0].pod.Spec.NodeName
	severers, err := s.ownPods(ctx, "sever")
	i := slices.IndexFunc(severers, func(p corev1.Pod) bool { return p.Spec.NodeName == node })
	if i < 0 {
		return errors.Join(err, fmt.Errorf("%s has no severer", node))
	}
	var mostInSockets, peak, limit, timesAtLimit int
	err = await(ctx, "the downloads to end", 2*startLimit, func() error {
		var inSockets int
		text, err := s.lab.RunOnNode(ctx, node, "sh", "-ec", memoryScript, "sh", victim{pod: &severers[i]}.containerID())
		_, scanErr := fmt.Sscan(text, &inSockets, &peak, &limit, &timesAtLimit)
		mostInSockets = max(mostInSockets, inSockets)
		all, logErr := s.events(0)
		ended := len(slices.DeleteFunc(all, func(e event) bool { return e.kind == "asks" }))
		return errors.Join(err, scanErr, logErr, unless(ended == downloadCount, "%d have ended", ended))
	})
	fmt.Printf("The severer had up to %d MiB in its sockets. Its peak was %d of %d MiB.\n", mostInSockets>>20, peak>>20, limit>>20)
	return errors.Join(err, unless(mostInSockets > 0, "the cgroup counts no sockets, so the case has tested nothing"),
		unless(timesAtLimit == 0, "the severer has reached its limit %d times", timesAtLimit))
}

func (c *cluster) findVM(ctx context.Context) (string, error) {
	var list corev1.NodeList
	if err := c.api.List(ctx, &list, client.HasLabels{vmKey}); err != nil {
		return "", err
	}
	if len(list.Items) == 0 {
		return "", errors.New("the case needs a virtual machine. Run hack/lab/lab add-vm, or run hack/e2e without KUBECONFIG")
	}
	return list.Items[0].Name, nil
}

// prepareVM checks that an agent on the virtual machine gets ready and stays so. Then it replaces the agent with a
// severer, which needs the processor time. The agents of the other nodes probe the pod.
func prepareVM(ctx context.Context, a *attempt) error {
	node, err := a.findVM(ctx)
	if err != nil {
		return err
	}
	const all, none = `[{"operator": "Exists"}]`, "null"
	if err := a.setTolerations(ctx, "rollcall-agent", all); err != nil {
		return err
	}
	if err := a.waitForSteadyAgent(ctx, node); err != nil {
		return err
	}
	if err := a.setTolerations(ctx, "rollcall-agent", none); err != nil {
		return err
	}
	return a.setTolerations(ctx, "rollcall-sever", all)
}

func (c *cluster) setTolerations(ctx context.Context, daemonSet, tolerations string) error {
	return c.run(ctx, `kubectl patch daemonset %[1]s -n %[2]s -p '{"spec": {"template": {"spec": {"tolerations": %[3]s}}}}'
kubectl rollout status daemonset %[1]s -n %[2]s --timeout %[4]v`, daemonSet, systemNamespace, tolerations, startLimit)
}

// waitForSteadyAgent waits until the agent of a node has been ready for a minute without a break.
func (c *cluster) waitForSteadyAgent(ctx context.Context, node string) error {
	return await(ctx, "the agent of "+node+" to stay ready for a minute", startLimit, func() error {
		var list corev1.PodList
		err := c.api.List(ctx, &list, client.InNamespace(systemNamespace), client.MatchingLabels{"app.kubernetes.io/component": "agent"})
		for _, pod := range list.Items {
			for _, condition := range pod.Status.Conditions {
				if pod.Spec.NodeName == node && condition.Type == corev1.PodReady {
					age := time.Since(condition.LastTransitionTime.Time)
					return unless(condition.Status == corev1.ConditionTrue && age >= time.Minute, "Ready has been %s for %v", condition.Status, age)
				}
			}
		}
		return errors.Join(err, errors.New("the node has no agent"))
	})
}

func chooseVictimOnVM(ctx context.Context, s *side) error {
	node, err := s.findVM(ctx)
	if err != nil {
		return err
	}
	return chooseVictimOn(node)(ctx, s)
}

// isolationScript prints the type of the node's cgroups, and the cgroup and the AppArmor profile of the container $1.
// It finds the container only if systemd manages its cgroup.
const isolationScript = `stat -f -c %T /sys/fs/cgroup
group=$(systemctl show --value -p ControlGroup "cri-containerd-$1.scope")
[ -n "$group" ] || { echo "systemd doesn't know the container"; exit 1; }
read -r pid <"/sys/fs/cgroup$group/cgroup.procs"
cat "/proc/$pid/cgroup" "/proc/$pid/attr/current"`

// checkIsolation makes sure that a pod runs as it does in a real cluster.
func checkIsolation(ctx context.Context, s *side, v victim) error {
	got, err := s.lab.RunOnNode(ctx, v.pod.Spec.NodeName, "sh", "-ec", isolationScript, "sh", v.containerID())
	if err != nil {
		return err
	}
	want := fmt.Sprintf(`cgroup2fs
0::/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod%s.slice/cri-containerd-%s.scope
cri-containerd.apparmor.d (enforce)
`, strings.ReplaceAll(string(v.pod.UID), "-", "_"), v.containerID())
	return unless(got == want, "the pod runs with %q, want %q", got, want)
}

// afterFault is toVictim for a later action. The time to recover still counts from the first one.
func afterFault(action podAction) step {
	return func(ctx context.Context, s *side) error { return action(ctx, s, s.victims[0]) }
}

// waitUntilClientsLeave waits until no client has had its last answer from a victim.
func waitUntilClientsLeave(ctx context.Context, s *side) error {
	return await(ctx, "the clients to leave the victim", startLimit, func() error {
		counts, err := s.clientsByServer()
		left := counts[s.victims[0].server]
		return errors.Join(err, unless(left == 0, "it still has %d", left))
	})
}

// waitForCause waits until a Failover of the victim names a cause.
func waitForCause(reason v1alpha1.CauseReason) step {
	return func(ctx context.Context, s *side) error {
		return await(ctx, "a Failover with the cause "+string(reason), startLimit, func() error {
			var list v1alpha1.FailoverList
			var causes []v1alpha1.HangCause
			err := s.api.List(ctx, &list, client.InNamespace(s.namespace))
			for _, f := range list.Items {
				if s.isVictim(f.Spec.Server) && f.Status.Cause != nil {
					causes = append(causes, *f.Status.Cause)
				}
			}
			isNamed := slices.ContainsFunc(causes, func(c v1alpha1.HangCause) bool { return c.Reason == reason })
			return errors.Join(err, unless(isNamed, "the causes are %+v", causes))
		})
	}
}

// resetsStreams demands that the victim's streams, and no other connections, break and go on elsewhere.
var resetsStreams = expectation{"streams are reset", func(o *outcome) error {
	errs := []error{
		unless(o.twin.servedAfter == never, "the twin's clients were served again, so the case has tested nothing"),
		unless(o.watched.collateral == 0, "%d connections to working servers were closed", o.watched.collateral),
	}
	for _, g := range o.watched.groups {
		if g.isStream {
			errs = append(errs,
				unless(g.victimClients > 0 && g.broken >= g.victimClients, "%d streams broke, and the victim had %d", g.broken, g.victimClients),
				unless(strings.Contains(g.firstError, "connection reset"), "the first stream ended with the error %q", g.firstError),
				unless(g.servedAfter != never, "the streams weren't served again"))
		}
	}
	return errors.Join(errs...)
}}

// savesRequests demands that a request on a kept-alive connection to the victim gets its answer. Others may fail,
// because a signal can stop the server in the requests that it has read.
var savesRequests = expectation{"saves requests", func(o *outcome) error {
	var errs []error
	for _, g := range o.watched.groups {
		if g.keepsConnection && !g.isStream {
			errs = append(errs, unless(g.failed+g.broken < g.victimClients, "%d requests failed and %d connections broke, and the victim had %d", g.failed, g.broken, g.victimClients))
		}
	}
	return errors.Join(errs...)
}}

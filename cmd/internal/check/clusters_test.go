package check

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const privateMountError = `path "/run/netns" is mounted on "/run" but it is not a shared or slave mount`

// The functions below each give a working cluster one property of a real one.

func withHandover(f *fakeCluster) {
	severer := &f.severers.Spec.Template.Spec.Containers[0]
	severer.Args = append(severer.Args, "--handover", "--count-requests")
	f.before.Counts = v1alpha1.PresenceCounts{Members: 3, Alive: 3}
	f.clientResult.IsHandedOver, f.clientResult.IsCallRepeated = true, true
}

func observingOnly(f *fakeCluster) { f.controller.Spec.Containers[0].Args = []string{"--observe-only"} }

// onOneNode leaves the hung pod Suspect, as it is on one node if the severer doesn't confirm the hang.
func onOneNode(f *fakeCluster) {
	f.after = withCondition(f.after, v1alpha1.ConditionFewObservers, metav1.ConditionTrue, v1alpha1.ReasonOneSource, "Only one agent observes 2 of 2 servers.")
	f.after.NotAlive = []v1alpha1.MemberStatus{{Name: hungPod, State: v1alpha1.ReasonSuspect}}
}

func kernelAsked(reason, message string) func(*fakeCluster) {
	return func(f *fakeCluster) {
		f.after = withCondition(f.after, v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, reason, message)
	}
}

func withoutResets(f *fakeCluster) { f.clientResult.ClosedAfter, f.clientResult.IsStillOpen = 0, true }

func withoutHandovers(f *fakeCluster) {
	f.clientResult.IsHandedOver, f.clientResult.IsCallRepeated, f.clientResult.ServedAfter = false, false, 25*time.Second
}

func withoutKernelReports(f *fakeCluster) {
	f.severers.Spec.Template.Spec.Containers[0].Args = nil
	kernelAsked(v1alpha1.ReasonNoSeverer, "No severer is reporting.")(f)
}

func severed(counts v1alpha1.Severed) func(*fakeCluster) {
	return func(f *fakeCluster) { f.failover = &v1alpha1.FailoverStatus{Severed: &counts} }
}

// severerIn gives one severer a container that doesn't run.
func severerIn(state, lastState corev1.ContainerState) func(*fakeCluster) {
	return func(f *fakeCluster) {
		f.severers.Status.NumberReady--
		pod := &corev1.Pod{ObjectMeta: ownMeta(pods.SevererComponent), Spec: corev1.PodSpec{NodeName: "node-1"}}
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "sever", State: state, LastTerminationState: lastState}}
		f.others = append(f.others, pod)
	}
}

func waiting(reason, message string) corev1.ContainerState {
	return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
}

func TestEachStepRunsIfItCanAndTheOthersNameTheirCause(t *testing.T) {
	type properties = []func(*fakeCluster)
	var (
		none         corev1.ContainerState
		refusedStart = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 128, Reason: "ContainerCannotRun", Message: privateMountError}}
		cannotClose  = kernelAsked(v1alpha1.ReasonCannotClose, "The kernel lacks CONFIG_INET_DIAG_DESTROY.")
		noNamespaces = kernelAsked(v1alpha1.ReasonKernelBlind, sockets.ErrNoNamespace.Error())
		noInetDiag   = kernelAsked(v1alpha1.ReasonKernelBlind, sockets.ErrUnsupported.Error())
		noReports    = kernelAsked(v1alpha1.ReasonNoSeverer, "No severer is reporting.")
	)
	for name, c := range map[string]struct {
		cluster properties
		// want is the output, in which * stands for any text.
		want string
	}{
		"without CONFIG_INET_DIAG_DESTROY, new connections are still tried": {
			properties{cannotClose, withoutResets, withoutHandovers},
			"FAIL closed *lacks CONFIG_INET_DIAG_DESTROY. fix: *agent.sever.handover=true* ok served again web-1 answers the client's new connections ok nodes",
		},
		"a handover needs no reset": {
			properties{withHandover, cannotClose, withoutResets},
			"FAIL closed * ok served again * ok handed over * ok gRPC",
		},
		"a failed handover doesn't keep gRPC from being tried": {
			properties{withHandover, kernelAsked(v1alpha1.ReasonCannotHandOver, "It lacks hostPID."), func(f *fakeCluster) { f.clientResult.IsHandedOver = false }},
			"ok closed * FAIL handed over *It lacks hostPID. * ok gRPC",
		},
		"the receiver must see the client's address": {
			properties{withHandover, func(f *fakeCluster) {
				f.clientResult.AddressAtHungPod, f.clientResult.AddressAtReceiver = "10.0.0.7", "10.0.0.2"
			}},
			"FAIL handed over The receiver saw the client as 10.0.0.2, but the hung pod saw it as 10.0.0.7. * ok gRPC",
		},
		"a node that can't tell a client's Service keeps it waiting": {
			properties{withHandover, kernelAsked(v1alpha1.ReasonOriginsUnknown, "Port 8081 is closed."), withoutResets, withoutHandovers},
			"FAIL closed *Port 8081 is closed. * FAIL handed over *same as for \"closed\"",
		},
		"an obstacle to handovers doesn't explain an open connection": {
			properties{withHandover, kernelAsked(v1alpha1.ReasonCannotHandOver, "It lacks hostPID."), withoutResets},
			"FAIL closed No severer has closed",
		},
		"a connection that was handed over or drained isn't taken for a lost reset": {
			properties{withHandover, withoutResets, severed(v1alpha1.Severed{Connections: 2, HandedOver: 1, Drained: 1})},
			"FAIL closed No severer has closed",
		},
		"a call that fails without a known cause gets the severer's counts, and a hint at load": {
			properties{withHandover, severed(v1alpha1.Severed{Connections: 3, HandedOver: 1}), func(f *fakeCluster) { f.clientResult.IsCallRepeated = false }},
			"FAIL gRPC *it handed over 1, drained 0 and reset 2. fix: A node under load",
		},
		"a reset that doesn't arrive is named": {
			properties{withHandover, withoutResets, severed(v1alpha1.Severed{Connections: 3, HandedOver: 1, Drained: 1})},
			"FAIL closed *its reset didn't reach the client",
		},
		"on one node, a severer that finds no network namespace is why the hang isn't detected": {
			properties{onOneNode, noNamespaces},
			"FAIL detected Too few agents *no network namespace* fix: *agent.sever.networkNamespaces*/var/run/docker/netns* - diverted not tried",
		},
		"on one node, a kernel without CONFIG_INET_DIAG can't confirm the hang": {
			properties{onOneNode, noInetDiag},
			"FAIL detected *can't list TCP sockets* fix: *CONFIG_INET_TCP_DIAG",
		},
		"on one node, askKernel must be on": {
			properties{onOneNode, withoutKernelReports},
			"FAIL detected * fix: Set the Helm value agent.sever.askKernel=true.",
		},
		"on one node, the severer's reports must arrive": {
			properties{onOneNode, noReports},
			"FAIL detected *The severers run, but * fix: Read the severers' logs",
		},
		"a severer needs no reports to close connections": {
			properties{withoutKernelReports, withoutResets},
			"FAIL closed No severer has closed",
		},
		"on several nodes, a blind severer fails three steps with one explanation": {
			properties{withHandover, noNamespaces, withoutResets, withoutHandovers},
			"ok diverted * FAIL closed *no network namespace* ok served again * FAIL handed over The client's request failed. The cause is the same as for \"closed\". FAIL gRPC *same as for \"closed\". ok nodes",
		},
		"containerd doesn't create the severer if the mounts are private": {
			properties{onOneNode, noReports, severerIn(waiting("CreateContainerError", privateMountError), none)},
			"FAIL detected *The severer runs on 2 of 3 nodes.*not a shared or slave mount fix: Run mount --make-rshared / on node node-1",
		},
		"Docker doesn't start the severer if the mounts are private": {
			properties{noReports, withoutResets, severerIn(refusedStart, none)},
			"FAIL closed *not a shared or slave mount fix: Run mount --make-rshared /* ok served again",
		},
		"private mounts are also named while the kubelet backs off": {
			properties{noReports, withoutResets, severerIn(waiting("CrashLoopBackOff", "back-off 40s"), refusedStart)},
			"FAIL closed *not a shared or slave mount fix: Run mount --make-rshared /",
		},
		"any other refusal of the runtime is quoted": {
			properties{noReports, withoutResets, severerIn(waiting("CreateContainerError", "AppArmor is off"), none)},
			"FAIL closed *(CreateContainerError): AppArmor is off fix: Its Events",
		},
		"a severer that is missing on another node doesn't hide the cause": {
			properties{cannotClose, withoutResets, severerIn(none, none)},
			"FAIL closed *lacks CONFIG_INET_DIAG_DESTROY",
		},
		"an installation that only observes learns what would fail": {
			properties{observingOnly, noNamespaces},
			"off diverted * warn closed Not tried, but it would fail. no network namespace* fix: * - served again not tried",
		},
		"the client ends before it tries new connections": {
			properties{cannotClose, func(f *fakeCluster) { f.clientResult = testapp.Result{HasHung: true, Error: "interrupted"} }},
			"FAIL closed * - served again not tried, because the client hasn't finished: interrupted ok nodes",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newWorkingCluster()
			for _, add := range c.cluster {
				add(f)
			}
			out, err := f.run(t, Config{})
			matches := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(c.want), `\*`, ".*")).MatchString(out)
			if !matches || errors.Is(err, ErrFailed) != slices.Contains(strings.Fields(c.want), markFailed) {
				t.Errorf("got %v: %s\nwant %s", err, out, c.want)
			}
		})
	}
}

package routes

import (
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/internal/prestop"
)

// drainTime is how long before the end of a pod's own preStop hook its clients begin to move. Rollcall's hook of 5 s leaves
// them as much after ProxyDelay.
const drainTime = 4 * time.Second

// KeepHooks gives the stripped copy of a pod what a Tracker needs to know about the pod's own preStop hooks. Each becomes
// a sleep of its length, because a command may contain a password.
//
// An owner's hook lets clients finish what they have begun on this pod, such as an upload of several requests. So they
// stay for most of it. If the length is unknown, the hook counts as the longest possible one. Until then, the clients get
// what they would get without Rollcall. Rollcall's hook is left out, because all of it is meant for the move.
func KeepHooks(stripped, pod *corev1.Pod) {
	grace := ptr.Deref(pod.DeletionGracePeriodSeconds, ptr.Deref(pod.Spec.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds))
	keep := func(kept, all []corev1.Container) []corev1.Container {
		for _, c := range all {
			if c.Lifecycle == nil || c.Lifecycle.PreStop == nil || prestop.HasAddedHook(pod, c.Name) {
				continue
			}
			i := slices.IndexFunc(kept, func(k corev1.Container) bool { return k.Name == c.Name })
			if i < 0 {
				i, kept = len(kept), append(kept, corev1.Container{Name: c.Name})
			}
			seconds := int64(min(secondsOf(c.Lifecycle.PreStop), float64(grace)))
			kept[i].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: seconds}}}
		}
		return kept
	}
	stripped.Spec.Containers = keep(stripped.Spec.Containers, pod.Spec.Containers)
	stripped.Spec.InitContainers = keep(stripped.Spec.InitContainers, pod.Spec.InitContainers)
}

// secondsOf returns the length of a hook, or infinity if that is unknown.
func secondsOf(hook *corev1.LifecycleHandler) float64 {
	if hook.Sleep != nil {
		return float64(hook.Sleep.Seconds)
	}
	if hook.Exec == nil {
		return math.Inf(1)
	}
	var script string
	switch command := hook.Exec.Command; {
	case len(command) == 2:
		script = command[0] + " " + command[1]
	case len(command) == 3 && slices.Contains([]string{"sh", "ash", "bash", "dash"}, path.Base(command[0])) && shellFlags.MatchString(command[1]):
		script = command[2]
	}
	match := timedScript.FindStringSubmatch(script)
	if match == nil {
		return math.Inf(1)
	}
	number, _ := strconv.ParseFloat(match[1], 64) // too many digits give infinity
	return number * map[string]float64{"": 1, "s": 1, "m": 60, "h": 3600}[match[2]]
}

// These are the parts of a script whose length is known.
const (
	beforeProgram = `\s*(?:exec\s+)?(?:[\w/]*/)?`
	sleepCommand  = beforeProgram + `sleep\s+(\d+(?:\.\d+)?)([smh]?)`
	// stopCommand sends a signal, or tells a well-known application to stop.
	stopCommand = beforeProgram + `(?:kill|pkill|killall|(?:nginx|openresty)` + arguments + ` -s (?:quit|stop)|` +
		`(?:apachectl|apache2ctl|httpd|caddy|catalina\.sh)` + arguments + ` (?:graceful-)?stop)` + arguments + `(?:\s*\|\|\s*true)?`
	arguments = `(?: [^;&|\n]*)?`
)

var (
	shellFlags = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)
	// timedScript matches a sleep, which only a stopCommand may follow. Any other command may wait for the clients to finish.
	timedScript = regexp.MustCompile(`^` + sleepCommand + `(?:\s*(?:;|&&|\n)` + stopCommand + `)?[\s;]*$`)
)

// hookLength returns how long a port stays open after the deletion of a pod that has been through KeepHooks.
//
// That is the hook of the container that declares the port. If no container declares it, the longest hook counts. The
// longest hook also counts for the port of a native sidecar, because a sidecar ends after all other containers.
func hookLength(pod *corev1.Pod, port uint16) (longest time.Duration) {
	containers := slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers)
	if i := slices.IndexFunc(pod.Spec.Containers, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.ContainerPort == int32(port) })
	}); i >= 0 {
		containers = containers[i : i+1]
	}
	for _, c := range containers {
		if l := c.Lifecycle; l != nil && l.PreStop != nil && l.PreStop.Sleep != nil {
			longest = max(longest, time.Duration(min(l.PreStop.Sleep.Seconds, math.MaxInt32))*time.Second)
		}
	}
	return longest
}

package check

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp"
)

// How long the check waits for each step. A working installation needs a few seconds for each.
const (
	podStartLimit = 45 * time.Second
	// watchLimit includes the 10 s after which Rollcall blames a NetworkPolicy.
	watchLimit = 20 * time.Second
	// warningGrace is how long a warning in the status of the new Presence may take to go away.
	warningGrace             = 5 * time.Second
	detectLimit, divertLimit = 20 * time.Second, 15 * time.Second
)

func (c *checker) create(ctx context.Context, objects ...client.Object) error {
	for _, o := range objects {
		if err := c.API.Create(ctx, o); err != nil {
			return fmt.Errorf("creating %s/%s: %w", o.GetNamespace(), o.GetName(), err)
		}
	}
	return nil
}

func (c *checker) startService(ctx context.Context) (string, error) {
	if c.createsNamespace {
		if err := c.createNamespace(ctx); err != nil {
			return "", err
		}
	}
	if err := c.copyPullSecrets(ctx); err != nil {
		return "", err
	}
	service := c.newService()
	account := &corev1.ServiceAccount{ObjectMeta: c.objectMeta(appName)} // the default one may not exist yet
	objects := []client.Object{account, service}
	for _, name := range c.pods().names {
		objects = append(objects, c.newPod(name, appName))
	}
	if err := c.create(ctx, objects...); err != nil {
		return "", err
	}
	c.serviceIP = service.Spec.ClusterIP
	nodes, err := c.waitForPods(ctx, isReady, c.pods().names...)
	slices.Sort(nodes)
	return fmt.Sprintf("Service %s/%s, with %s pods on %s", c.Namespace, appName, c.pods().count, strings.Join(slices.Compact(nodes), " and ")), err
}

// waitForPods waits until each of the pods has reached a state, and returns their nodes.
func (c *checker) waitForPods(ctx context.Context, hasStarted func(*corev1.Pod) bool, names ...string) (nodes []string, err error) {
	var pod *corev1.Pod
	allStarted, err := poll(ctx, podStartLimit, func() (bool, error) {
		for len(nodes) < len(names) {
			if pod, err = c.getPod(ctx, names[len(nodes)]); err != nil {
				return false, err
			}
			if f := lastingPodFault(pod); f != nil {
				return false, f
			}
			if !hasStarted(pod) {
				return false, nil
			}
			nodes = append(nodes, pod.Spec.NodeName)
		}
		return true, nil
	})
	if err == nil && !allStarted {
		err = podFault(pod)
	}
	return nodes, err
}

// waitForPresence polls the check's Presence, and returns its last version.
func (c *checker) waitForPresence(ctx context.Context, limit time.Duration, isDone func(*v1alpha1.PresenceStatus) bool) (p *v1alpha1.Presence, done bool, err error) {
	done, err = poll(ctx, limit, func() (bool, error) {
		p = &v1alpha1.Presence{}
		err := c.get(ctx, appName, p)
		return err == nil && isDone(&p.Status), err
	})
	return p, done, err
}

func (c *checker) waitUntilWatched(ctx context.Context) (string, error) {
	if err := c.create(ctx, c.newPresence()); err != nil {
		return "", err
	}
	p, _, err := c.waitForPresence(ctx, watchLimit, func(s *v1alpha1.PresenceStatus) bool {
		return int(s.Counts.Alive) == len(c.pods().names) || s.Reason == v1alpha1.ReasonProbeBlocked
	})
	if err != nil {
		return "", err
	}
	if int(p.Status.Counts.Alive) != len(c.pods().names) || p.Status.Reason == v1alpha1.ReasonProbeBlocked {
		return "", c.explainNotWatched(ctx, p)
	}
	// A warning that stays belongs to a later step, which names it if it matters.
	_, _, err = c.waitForPresence(ctx, warningGrace, func(s *v1alpha1.PresenceStatus) bool { return s.Reason == "" || s.Reason == v1alpha1.ReasonModeOff })
	return "the agents reach " + c.pods().all + " pods", err
}

func (c *checker) hangAndDetect(ctx context.Context) (string, error) {
	address := net.JoinHostPort(c.serviceIP, strconv.Itoa(testapp.Port))
	if err := c.create(ctx, c.newPod(clientPod, clientPod, "--service="+address, "--hang="+hungPod)); err != nil {
		return "", err
	}
	hasRun := func(p *corev1.Pod) bool { return p.Status.Phase != "" && p.Status.Phase != corev1.PodPending }
	if _, err := c.waitForPods(ctx, hasRun, clientPod); err != nil {
		return "", err
	}
	p, isDetected, err := c.waitForPresence(ctx, detectLimit, func(s *v1alpha1.PresenceStatus) bool {
		return slices.ContainsFunc(s.NotAlive, func(m v1alpha1.MemberStatus) bool { return m.Name == hungPod && m.State == v1alpha1.ReasonOverloaded })
	})
	if err != nil || isDetected {
		return "pod " + hungPod + " has stopped, and Rollcall reports it as Overloaded", err
	}
	if hasEnded, err := c.readClientResult(ctx); err != nil {
		return "", err
	} else if hasEnded && !c.clientResult.HasHung {
		return "", &fault{
			cause: "The client can't reach its Service, even without a hang: " + c.clientResult.Error,
			fix:   "Check kube-proxy, and allow connections within namespaces with the label " + namespaceLabel + ".",
		}
	}
	return "", c.explainNotDetected(ctx, p)
}

func (c *checker) waitUntilDiverted(ctx context.Context) (string, error) {
	if f := c.installation.divertingDisabled(); f != nil {
		return "", f
	}
	isAnnotated := false
	isDiverted, err := poll(ctx, divertLimit, func() (bool, error) {
		var all discoveryv1.EndpointSliceList
		if err := c.API.List(ctx, &all, client.InNamespace(c.Namespace)); err != nil {
			return false, fmt.Errorf("listing the EndpointSlices of namespace %s: %w", c.Namespace, err)
		}
		isRouted := false
		for i := range all.Items {
			slice := &all.Items[i]
			isAnnotated = isAnnotated || slice.Annotations[v1alpha1.OutOfServiceAnnotation(c.SystemNamespace)] != ""
			isRouted = isRouted || slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool {
				return e.TargetRef != nil && e.TargetRef.Name == hungPod && (e.Conditions.Ready == nil || *e.Conditions.Ready)
			})
		}
		return isAnnotated && !isRouted, nil
	})
	if err != nil || isDiverted {
		return "the Service no longer routes to " + hungPod, err
	}
	return "", c.explainNotDiverted(ctx, isAnnotated)
}

func (c *checker) waitUntilClosed(ctx context.Context) (string, error) {
	if err := c.waitForClient(ctx); err != nil {
		return "", err
	}
	if c.clientResult.ClosedAfter == 0 {
		return "", c.explainNotClosed(ctx)
	}
	if c.clientResult.IsHandedOver {
		return fmt.Sprintf("a connection that can't be handed over was reset %.1f s after the hang", c.clientResult.ClosedAfter.Seconds()), nil
	}
	return fmt.Sprintf("the client's connection was reset %.1f s after the hang", c.clientResult.ClosedAfter.Seconds()), nil
}

func (c *checker) checkServedAgain(ctx context.Context) (string, error) {
	if err := c.requireAllRequests(ctx); err != nil {
		return "", err
	}
	switch r := c.clientResult; {
	case r.ServedAfter == 0:
		return "", &fault{
			cause: "New connections still reach the hung pod, although its endpoint isn't ready: " + r.Error,
			fix:   "Check that kube-proxy or its replacement runs on every node, and follows EndpointSlices.",
		}
	case r.IsStillOpen && !r.IsHandedOver: // the time would only say how long the client has waited for a reset
		return c.pods().answering + " answers the client's new connections", nil
	}
	return fmt.Sprintf("%s answered the client %.1f s after the hang", c.pods().answering, c.clientResult.ServedAfter.Seconds()), nil
}

func (c *checker) checkHandedOver(ctx context.Context) (string, error) {
	if err := c.requireAllRequests(ctx); err != nil {
		return "", err
	}
	if !c.clientResult.IsHandedOver {
		return "", withSymptom("The client's request failed.", c.explainNotHandedOver(ctx))
	}
	if r := c.clientResult; r.AddressAtReceiver != r.AddressAtHungPod {
		return "", &fault{
			cause: fmt.Sprintf("The receiver saw the client as %s, but the hung pod saw it as %s.", r.AddressAtReceiver, r.AddressAtHungPod),
			fix:   "Check that all severers have the version of the controller. " + c.severerLogsFix(),
		}
	}
	return fmt.Sprintf("%s answered the POST that %s hadn't read", c.pods().answering, hungPod), nil
}

func (c *checker) checkCallRepeated(ctx context.Context) (string, error) {
	switch err := c.requireAllRequests(ctx); {
	case err != nil:
		return "", err
	case c.clientResult.IsCallRepeated:
		return fmt.Sprintf("%s answered the call that %s hadn't read", c.pods().answering, hungPod), nil
	case !c.installation.severerHas("count-requests"):
		return "", &fault{cause: "The client's call failed, because the severer doesn't follow HTTP/2.", fix: "Set the Helm value agent.sever.countRequests=true.", isExpected: true}
	}
	return "", withSymptom("The client's call failed.", c.explainNotHandedOver(ctx))
}

// waitForClient sets clientResult, unless an earlier step has done that.
func (c *checker) waitForClient(ctx context.Context) error {
	if c.clientResult != (testapp.Result{}) {
		return nil
	}
	hasEnded, err := poll(ctx, testapp.MaxClientRuntime, func() (bool, error) { return c.readClientResult(ctx) })
	if err == nil && !hasEnded {
		c.clientResult.Error = fmt.Sprint("it has no result after ", testapp.MaxClientRuntime)
	}
	return err
}

// requireAllRequests returns a fault unless the client has got as far as its new connections.
func (c *checker) requireAllRequests(ctx context.Context) error {
	if err := c.waitForClient(ctx); err != nil {
		return err
	}
	if r := c.clientResult; r.ClosedAfter == 0 && !r.IsStillOpen {
		return &fault{cause: "not tried, because the client hasn't finished: " + r.Error, isUntried: true}
	}
	return nil
}

// readClientResult sets clientResult if the client has ended.
func (c *checker) readClientResult(ctx context.Context) (hasEnded bool, err error) {
	pod, err := c.getPod(ctx, clientPod)
	if err != nil {
		return false, err
	}
	if f := lastingPodFault(pod); f != nil {
		return false, f
	}
	for _, s := range pod.Status.ContainerStatuses {
		if ended := s.State.Terminated; s.Name == clientPod && ended != nil {
			if err := json.Unmarshal([]byte(ended.Message), &c.clientResult); err != nil {
				return false, &fault{cause: fmt.Sprintf("The client's result %q can't be read.", ended.Message), fix: "Use the kubectl-presence of the installed version."}
			}
			return true, nil
		}
	}
	return false, nil
}

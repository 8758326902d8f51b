package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// severerQueryTimeout is a last resort. A controller gives up on a severer sooner.
	severerQueryTimeout = 6 * time.Second
	// nextControllerDelay is how long a controller has for its answer before the next is asked too. It may be on a dead node.
	nextControllerDelay = 500 * time.Millisecond
	// controllerListLifetime lets the requests for all nodes share one list of controllers.
	controllerListLifetime = 5 * time.Second
	severerPodSelector     = RollcallSelector + "," + ComponentLabel + "=sever"
)

// Severer names the severer of one node. Namespace is that of its installation.
type Severer struct{ Namespace, Node string }

// FetchTraffic asks a severer, through the API server and a controller, for the current requests of its node's pods.
// Its errors name neither node nor pod, so that callers can print a cause once for all nodes.
func (c *Client) FetchTraffic(ctx context.Context, s Severer) (*wire.TrafficReport, error) {
	ctx, cancel := context.WithTimeout(ctx, severerQueryTimeout)
	defer cancel()
	pod, err := c.findSevererPod(ctx, s)
	if err != nil {
		return nil, err
	}
	controllers, err := c.recentControllers(ctx, s.Namespace)
	if err != nil {
		return nil, err
	}
	raw, err := firstAnswer(controllers, func(controller controllerPod) ([]byte, error) {
		return c.relayThrough(ctx, controller, wire.TrafficRelayPath(pod.Name))
	})
	if err != nil {
		return nil, err
	}
	var report wire.TrafficReport
	if err := json.Unmarshal(raw, &report); err != nil {
		return nil, errors.New("the severer's answer is unreadable. Use the plugin of the same version as Rollcall")
	}
	return &report, nil
}

var errNoControllerAnswers = errors.New("no controller answers. Check their pods, and that the Helm value networkPolicies.http allows the API server")

func (c *Client) relayThrough(ctx context.Context, controller controllerPod, path string) ([]byte, error) {
	raw, err := c.podsGetter.Pods(controller.namespace).ProxyGet("", controller.name, strconv.Itoa(controller.port), path, nil).DoRaw(ctx)
	if err == nil {
		return raw, nil
	}
	switch refusal := controllerErrorMessage(raw); {
	case refusal != "":
		return nil, errors.New(refusal)
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf(`you need the permission "get pods/proxy" in namespace %s`, controller.namespace)
	case apierrors.IsNotFound(err):
		return nil, errors.New("the controller is starting, or is older than this plugin")
	}
	return nil, errNoControllerAnswers
}

// firstAnswer asks the controllers in turn, and returns the first answer. If all fail, it prefers an error that says more
// than errNoControllerAnswers.
func firstAnswer(controllers []controllerPod, ask func(controllerPod) ([]byte, error)) ([]byte, error) {
	type result struct {
		raw []byte
		err error
	}
	results, failure := make(chan result, len(controllers)), errNoControllerAnswers
	for asked, failed := 0, 0; failed < len(controllers); {
		var askNext <-chan time.Time
		if asked < len(controllers) {
			go func(controller controllerPod) {
				raw, err := ask(controller)
				results <- result{raw, err}
			}(controllers[asked])
			asked++
			askNext = time.After(nextControllerDelay)
		}
		select {
		case <-askNext:
		case r := <-results:
			if r.err == nil {
				return r.raw, nil
			}
			failed++
			if errors.Is(failure, errNoControllerAnswers) {
				failure = r.err
			}
		}
	}
	return nil, failure
}

// controllerList is the last list of an installation's controllers.
type controllerList struct {
	mu        sync.Mutex
	namespace string
	pods      []controllerPod
	listedAt  time.Time
}

func (c *Client) recentControllers(ctx context.Context, namespace string) ([]controllerPod, error) {
	l := &c.controllers
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.namespace != namespace || time.Since(l.listedAt) > controllerListLifetime {
		pods, err := c.listControllerPods(ctx, namespace)
		if err != nil {
			return nil, err
		}
		l.namespace, l.pods, l.listedAt = namespace, pods, time.Now()
	}
	return l.pods, nil
}

// findSevererPod lists only one node's pods, and lets the API server answer from its cache, which has an index by
// node. So the cost doesn't grow with the cluster.
func (c *Client) findSevererPod(ctx context.Context, s Severer) (*corev1.Pod, error) {
	pods, err := c.podsGetter.Pods(s.Namespace).List(ctx, metav1.ListOptions{
		LabelSelector: severerPodSelector, FieldSelector: fields.OneTermEqualSelector("spec.nodeName", s.Node).String(), ResourceVersion: "0",
	})
	if err != nil {
		return nil, c.WrapAPIError("listing the pods in namespace "+s.Namespace, err)
	}
	if len(pods.Items) == 0 {
		return nil, errors.New("the node has no severer to count requests. Run it on all nodes (Helm value agent.sever.enabled=true)")
	}
	i := slices.IndexFunc(pods.Items, func(p corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning })
	if i < 0 {
		return nil, fmt.Errorf("the node's severer isn't running. Check: kubectl get pods -n %s -o wide -l %s=sever", s.Namespace, ComponentLabel)
	}
	return &pods.Items[i], nil
}

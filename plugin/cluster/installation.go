package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
)

const (
	controllerQueryTimeout = 5 * time.Second
	// maxResponseBytes limits the size of a controller's response.
	maxResponseBytes = 4 << 20
	// httpPortName is the name of the container port of a controller's HTTP server.
	httpPortName, defaultHTTPPort = "http", 8080
	// colocatedControllerPortName is the name of the controller's HTTP port when the controller shares a pod
	// with a heartbeat server.
	colocatedControllerPortName = "controller-http"

	RollcallSelector = "app.kubernetes.io/name=rollcall"
	ComponentLabel   = "app.kubernetes.io/component"
	// controllerPodSelector selects all pods that may run a controller. It includes the heartbeat servers,
	// because the Helm chart's small profile runs the controller in their pods.
	controllerPodSelector = RollcallSelector + "," + ComponentLabel + " in (controller,server)"
)

// Installation selects the controllers to query.
type Installation struct {
	// Namespace is the namespace of Rollcall. If ControllerURL is empty, the plugin finds the
	// controllers in that namespace, and queries them through the API server.
	Namespace, ControllerURL string
	// HasNamespaceFlag is true if the user has set the flag --system-namespace.
	HasNamespaceFlag bool
}

// ForPresence returns the installation that a Presence belongs to, unless the user has set --system-namespace.
func (in Installation) ForPresence(presence *v1alpha1.Presence) Installation {
	if name := v1alpha1.InstallationOf(presence); name != "" && !in.HasNamespaceFlag {
		in.Namespace = name
	}
	return in
}

// NoControllerError means that there is no controller pod.
type NoControllerError struct{ error }

// QueryControllers sends an HTTP query to all controller pods, or only to the URL in --controller if that
// flag is set. It returns all responses. It fails only if no controller responds.
func (in Installation) QueryControllers(ctx context.Context, c *Client, path string, query url.Values) ([]json.RawMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, controllerQueryTimeout)
	defer cancel()
	if in.ControllerURL != "" {
		raw, err := queryControllerAtURL(ctx, in.ControllerURL, path, query)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", in.ControllerURL, err)
		}
		return []json.RawMessage{raw}, nil
	}
	pods, err := c.listControllerPods(ctx, in.Namespace)
	if err != nil {
		return nil, err
	}
	var (
		mu      sync.Mutex
		answers []json.RawMessage
		errs    []string
		wg      sync.WaitGroup
	)
	for _, pod := range pods {
		wg.Go(func() {
			raw, err := c.queryControllerViaProxy(ctx, pod, path, query)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, "controller pod "+pod.name+": "+err.Error())
				return
			}
			answers = append(answers, raw)
		})
	}
	wg.Wait()
	switch {
	case len(answers) > 0:
		return answers, nil
	case len(errs) > 0:
		return nil, errors.New(strings.Join(errs, "; "))
	}
	return nil, NoControllerError{fmt.Errorf("there is no controller pod in namespace %s. Check: kubectl get pods -n %s -l %s. If Rollcall is installed in another namespace, set --system-namespace",
		in.Namespace, in.Namespace, RollcallSelector)}
}

// controllerPod is a pod that runs a controller.
type controllerPod struct {
	namespace, name string
	port            int // the port of the controller's HTTP server
}

func (c *Client) listControllerPods(ctx context.Context, namespace string) (all []controllerPod, err error) {
	var pods corev1.PodList
	if err := c.ListInNamespace(ctx, "controllers", namespace, &pods, &client.ListOptions{Raw: &metav1.ListOptions{LabelSelector: controllerPodSelector}}); err != nil {
		return nil, err
	}
	for _, pod := range pods.Items {
		if port, ok := controllerPort(&pod); ok && pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			all = append(all, controllerPod{pod.Namespace, pod.Name, port})
		}
	}
	return all, nil
}

// queryControllerViaProxy queries one controller pod through the API server's pod proxy.
func (c *Client) queryControllerViaProxy(ctx context.Context, pod controllerPod, path string, query url.Values) (json.RawMessage, error) {
	params := map[string]string{}
	for k := range query {
		params[k] = query.Get(k)
	}
	raw, err := c.podsGetter.Pods(pod.namespace).ProxyGet("", pod.name, strconv.Itoa(pod.port), path, params).DoRaw(ctx)
	switch refusal := controllerErrorMessage(raw); {
	case err == nil && json.Valid(raw):
		return raw, nil
	case err == nil:
		return nil, errors.New("the answer is unreadable. Use the plugin of the same version as Rollcall")
	case refusal != "":
		return nil, errors.New(refusal)
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf(`you aren't allowed to query it. You need the permission "get pods/proxy" in namespace %s`, pod.namespace)
	case apierrors.IsNotFound(err):
		return nil, errors.New("it doesn't know the question. Use the plugin of the same version as Rollcall")
	default:
		return nil, fmt.Errorf("the Kubernetes API can't reach it (%w)", UnwrapURLError(err))
	}
}

// controllerPort returns the port of the controller in a pod. It returns false if the pod runs no
// controller.
func controllerPort(pod *corev1.Pod) (port int, ok bool) {
	isDedicated := pod.Labels[ComponentLabel] == "controller"
	name := colocatedControllerPortName
	if isDedicated {
		name = httpPortName
	}
	port, ok = namedPort(pod, name)
	return port, ok || isDedicated
}

// namedPort returns the number of a container port. If the pod lacks it, it returns defaultHTTPPort and false.
func namedPort(pod *corev1.Pod, name string) (int, bool) {
	for _, container := range pod.Spec.Containers {
		for _, port := range container.Ports {
			if port.Name == name {
				return int(port.ContainerPort), true
			}
		}
	}
	return defaultHTTPPort, false
}

// queryControllerAtURL sends an HTTP query directly to the controller at base, bypassing the API server.
func queryControllerAtURL(ctx context.Context, base, path string, query url.Values) (json.RawMessage, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(base, "/")+path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, fmt.Errorf("no answer (%w)", UnwrapURLError(err))
	}
	defer response.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	switch refusal := controllerErrorMessage(raw); {
	case err != nil:
		return nil, fmt.Errorf("the answer broke off (%w)", err)
	case refusal != "":
		return nil, errors.New(refusal)
	case response.StatusCode != http.StatusOK || !json.Valid(raw):
		return nil, fmt.Errorf("this isn't a Rollcall controller, or one of another version (%s)", response.Status)
	}
	return raw, nil
}

// controllerErrorMessage returns the message of a controller's error response (explain.Refusal), or "" for any other
// response.
func controllerErrorMessage(raw []byte) string {
	var r explain.Refusal
	if json.Unmarshal(raw, &r) != nil {
		return ""
	}
	return r.Refused
}

// FetchPodJudgement asks the controllers which state a pod is in, and on what evidence. It returns the
// leader's response, or another controller's if the leader doesn't answer.
func (in Installation) FetchPodJudgement(ctx context.Context, c *Client, pod client.ObjectKey) (*explain.Judgement, error) {
	answers, err := in.QueryControllers(ctx, c, explain.JudgementPath, url.Values{"server": {pod.String()}})
	if err != nil {
		return nil, err
	}
	return pickLeaderResponse(answers, func(j *explain.Judgement) (bool, time.Time) { return j.Leading, j.At })
}

// FetchOverview asks the controllers for the state of all pods and nodes. It returns the leader's
// response, or another controller's if the leader doesn't answer.
func (in Installation) FetchOverview(ctx context.Context, c *Client) (*explain.Overview, error) {
	answers, err := in.QueryControllers(ctx, c, explain.OverviewPath, url.Values{})
	if err != nil {
		return nil, err
	}
	return pickLeaderResponse(answers, func(o *explain.Overview) (bool, time.Time) { return o.Leading, o.At })
}

// pickLeaderResponse decodes the controllers' responses, and returns the one from the leader. If the leader
// didn't respond, it returns the newest one. The callback describe reports whether a response is from the
// leader, and when it was created.
func pickLeaderResponse[T any](answers []json.RawMessage, describe func(*T) (bool, time.Time)) (*T, error) {
	var best *T
	for _, raw := range answers {
		var a T
		if json.Unmarshal(raw, &a) != nil {
			continue
		}
		if best != nil {
			isLeader, at := describe(&a)
			bestIsLeader, bestAt := describe(best)
			if bestIsLeader && !isLeader || bestIsLeader == isLeader && !at.After(bestAt) {
				continue
			}
		}
		best = &a
	}
	if best == nil {
		return nil, errors.New("the answer is unreadable. Use the plugin of the same version as Rollcall")
	}
	return best, nil
}

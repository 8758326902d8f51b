package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// maxRefusalBytes limits how much of an answer with an error status is read.
	maxRefusalBytes = 1 << 20
	defaultHTTPPort = 8080

	RollcallSelector = "app.kubernetes.io/name=rollcall"
	ComponentLabel   = "app.kubernetes.io/component"
	// controllerPodSelector includes the heartbeat servers, because the small profile runs the controller in their pods.
	controllerPodSelector = RollcallSelector + "," + ComponentLabel + " in (controller,server)"
)

var (
	errUnreadable  = errors.New("the answer is unreadable. Use the plugin of the same version as Rollcall")
	errMayNotQuery = errors.New("you aren't allowed to query it")
)

// MayNotQuery reports whether the user lacks the permissions in Rollcall's namespace.
func MayNotQuery(err error) bool { return apierrors.IsForbidden(err) || errors.Is(err, errMayNotQuery) }

// controller is a way to a controller: a URL of its own, or the API server's proxy for a pod or a Service.
type controller struct {
	// pod is empty unless the way leads to one pod. title names the way in errors, and permission is what it needs.
	pod, title, permission string
	url                    string
	client                 *http.Client
	// ownerToken is empty unless the user asks as the owner of a namespace.
	ownerToken string
}

// AsOwnerOf returns an Installation that tells only of the pods of one namespace and their requests. That needs no
// permission in Rollcall's namespace.
func (in Installation) AsOwnerOf(ctx context.Context, c *Client, namespace string) (Installation, error) {
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{Audiences: []string{wire.OwnerAudience}, ExpirationSeconds: new(int64(600))}}
	answer, err := c.core.ServiceAccounts(namespace).CreateToken(ctx, "default", request, metav1.CreateOptions{})
	if apierrors.IsForbidden(err) {
		return in, fmt.Errorf(`you need the role edit in namespace %s, or "list pods" and "get pods/proxy" in namespace %s`, namespace, in.Namespace)
	} else if err != nil {
		return in, c.WrapAPIError("proving that you own namespace "+namespace, err)
	}
	in.ownedNamespace, in.ownerToken = namespace, answer.Status.Token
	return in, nil
}

// findControllers returns none if the installation has no controller pod. c may be nil if ControllerURL is set.
func (in Installation) findControllers(ctx context.Context, c *Client) (all []controller, err error) {
	if in.ControllerURL != "" {
		return []controller{{title: in.ControllerURL, url: strings.TrimSuffix(in.ControllerURL, "/"), client: http.DefaultClient}}, nil
	}
	if in.ownerToken != "" {
		to := c.proxyTo(in.Namespace, "services", wire.OwnerService)
		to.title, to.url, to.ownerToken = "Service "+wire.OwnerService, to.url+wire.OwnerPath(in.ownedNamespace), in.ownerToken
		to.permission = "An administrator must set the Helm value rbac.aggregate=true"
		return []controller{to}, nil
	}
	var pods corev1.PodList
	err = c.ListInNamespace(ctx, "controllers", in.Namespace, &pods, &client.ListOptions{Raw: &metav1.ListOptions{LabelSelector: controllerPodSelector}})
	for _, pod := range pods.Items {
		if port, ok := controllerPort(&pod); ok && pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			to := c.proxyTo(in.Namespace, "pods", fmt.Sprint(pod.Name, ":", port))
			to.pod, to.title = pod.Name, "controller pod "+pod.Name
			to.permission = `You need the permission "get pods/proxy" in namespace ` + in.Namespace
			all = append(all, to)
		}
	}
	return all, err
}

func (c *Client) proxyTo(namespace, resource, name string) controller {
	address := c.core.RESTClient().Get().Namespace(namespace).Resource(resource).Name(name).SubResource("proxy").URL()
	address.RawQuery = ""
	return controller{url: address.String(), client: c.proxyClient}
}

// controllerPort returns false if a pod runs no controller. Beside a heartbeat server, the port has another name.
func controllerPort(pod *corev1.Pod) (port int32, ok bool) {
	isDedicated := pod.Labels[ComponentLabel] == "controller"
	for _, container := range pod.Spec.Containers {
		for _, p := range container.Ports {
			if p.Name == "controller-http" || p.Name == "http" && isDedicated {
				return p.ContainerPort, true
			}
		}
	}
	return defaultHTTPPort, isDedicated
}

// ask returns an answer that is JSON.
func (to controller) ask(ctx context.Context, path string, query url.Values) ([]byte, error) {
	body, err := to.open(ctx, path, query, "")
	if err != nil {
		return nil, err
	}
	defer body.Close()
	raw, err := io.ReadAll(body)
	if err != nil {
		return nil, fmt.Errorf("the answer broke off (%w)", err)
	} else if !json.Valid(raw) {
		return nil, errUnreadable
	}
	return raw, nil
}

// open leaves an answer compressed if it has the given encoding.
func (to controller) open(ctx context.Context, path string, query url.Values, encoding string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, to.url+path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	for name, value := range map[string]string{"Accept-Encoding": encoding, wire.OwnerTokenHeader: to.ownerToken} {
		if value != "" {
			request.Header.Set(name, value)
		}
	}
	response, err := to.client.Do(request)
	if err != nil {
		return nil, fmt.Errorf("no answer (%w)", UnwrapURLError(err))
	} else if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	defer response.Body.Close()
	var answer struct {
		explain.Refusal
		Message string // only the API server's own errors have it
	}
	_ = json.NewDecoder(io.LimitReader(response.Body, maxRefusalBytes)).Decode(&answer) // other programs send no JSON
	switch {
	case answer.Refused != "":
		return nil, errors.New(answer.Refused)
	case response.StatusCode == http.StatusForbidden && to.permission != "":
		return nil, fmt.Errorf("%w. %s", errMayNotQuery, to.permission)
	case answer.Message != "":
		return nil, fmt.Errorf("the Kubernetes API can't reach it (%s)", answer.Message)
	case response.StatusCode == http.StatusTooManyRequests:
		return nil, errors.New("it is busy. Try again in a second")
	}
	return nil, fmt.Errorf("it is starting, has another version than this plugin, or is no controller (%s)", response.Status)
}

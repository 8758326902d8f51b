// Package cluster is the plugin's client for the Kubernetes API and for Rollcall's controllers and severers. Its
// errors tell the user what to do. The package also interprets the status of Presences and Failovers.
package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// defaultRequestTimeout applies if --request-timeout isn't set.
const defaultRequestTimeout = 10 * time.Second

// Client is a client for the Kubernetes API that the kubeconfig selects.
type Client struct {
	client.Client
	core typedcorev1.CoreV1Interface
	// proxyClient has no time limit, because downloading a recording can take long.
	proxyClient   *http.Client
	RESTConfig    *rest.Config
	apiServerHost string
	DisplayName   string // the name of the kubeconfig's context, or else the API server's host
	Namespace     string
	namespaceFlag string // empty unless --namespace is set
}

// NewClient returns a client for the cluster of the kubeconfig. It sends no requests yet.
func NewClient(flags *genericclioptions.ConfigFlags, warnings io.Writer) (*Client, error) {
	c, err := clientFromKubeconfig(flags, warnings)
	switch {
	case clientcmd.IsEmptyConfig(err):
		return nil, errors.New("no cluster is configured: set --kubeconfig or the environment variable KUBECONFIG")
	case err != nil:
		return nil, fmt.Errorf("the kubeconfig can't be used: %w", err)
	}
	return c, nil
}

func clientFromKubeconfig(flags *genericclioptions.ConfigFlags, warnings io.Writer) (*Client, error) {
	config, err := flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	// Set no default timeout if the kubeconfig uses a credential plugin, because the first request may then
	// wait minutes for the user to log in. kubectl sets no timeout either.
	if config.Timeout == 0 && config.ExecProvider == nil {
		config.Timeout = defaultRequestTimeout
	}
	config.QPS = -1
	config.WarningHandler = rest.NewWarningWriter(warnings, rest.WarningWriterOptions{Deduplicate: true})
	c := &Client{RESTConfig: config, apiServerHost: config.Host, namespaceFlag: *flags.Namespace}
	if raw, err := flags.ToRawKubeConfigLoader().RawConfig(); err == nil {
		c.DisplayName = cmp.Or(*flags.Context, raw.CurrentContext, c.apiServerHost)
	}
	if c.Namespace, _, err = flags.ToRawKubeConfigLoader().Namespace(); err != nil {
		return nil, err
	}
	scheme := runtime.NewScheme()
	if err := errors.Join(corev1.AddToScheme(scheme), appsv1.AddToScheme(scheme), policyv1.AddToScheme(scheme), networkingv1.AddToScheme(scheme),
		discoveryv1.AddToScheme(scheme), authorizationv1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	if c.Client, err = client.New(config, client.Options{Scheme: scheme, Mapper: staticRESTMapper()}); err != nil {
		return nil, err
	}
	unlimited := rest.CopyConfig(config)
	unlimited.Timeout = 0
	if c.proxyClient, err = rest.HTTPClientFor(unlimited); err != nil {
		return nil, err
	}
	c.core, err = typedcorev1.NewForConfig(config)
	return c, err
}

// staticRESTMapper returns a RESTMapper for the kinds that the plugin uses, which saves the discovery
// requests.
func staticRESTMapper() meta.RESTMapper {
	m := meta.NewDefaultRESTMapper(nil)
	m.Add(corev1.SchemeGroupVersion.WithKind("Namespace"), meta.RESTScopeRoot)
	m.Add(authorizationv1.SchemeGroupVersion.WithKind("SelfSubjectAccessReview"), meta.RESTScopeRoot)
	for version, kinds := range map[schema.GroupVersion][]string{
		v1alpha1.GroupVersion:               {"Presence", "Failover"},
		corev1.SchemeGroupVersion:           {"Event", "Pod", "Service"},
		appsv1.SchemeGroupVersion:           {"Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"},
		discoveryv1.SchemeGroupVersion:      {"EndpointSlice"},
		policyv1.SchemeGroupVersion:         {"PodDisruptionBudget"},
		networkingv1.SchemeGroupVersion:     {"NetworkPolicy"},
		adoption.RolloutKind.GroupVersion(): {adoption.RolloutKind.Kind},
	} {
		for _, kind := range kinds {
			m.Add(version.WithKind(kind), meta.RESTScopeNamespace)
		}
	}
	return m
}

// ListInNamespace lists objects in a namespace, or in all if it is empty. kindName names their kind in error messages.
func (c *Client) ListInNamespace(ctx context.Context, kindName, namespace string, into client.ObjectList, o ...client.ListOption) error {
	scope := " in namespace " + namespace
	if namespace == "" {
		scope = " of all namespaces"
	}
	return c.WrapAPIError("listing the "+kindName+scope, c.List(ctx, into, append(o, client.InNamespace(namespace))...))
}

// ParsePodArg returns the pod that an argument names: NAME, pod/NAME, or NAMESPACE/NAME as in Rollcall's
// logs.
func (c *Client) ParsePodArg(arg string) (client.ObjectKey, error) {
	prefix, name, ok := strings.Cut(arg, "/")
	switch {
	case !ok:
		prefix, name = "pod", arg
	case prefix == "pods" || prefix == "po":
		prefix = "pod"
	}
	if name == "" || prefix == "" || strings.Contains(name, "/") {
		return client.ObjectKey{}, fmt.Errorf("%q is not a server: write the name of its pod, or NAMESPACE/NAME", arg)
	}
	if prefix == "pod" {
		return client.ObjectKey{Namespace: c.Namespace, Name: name}, nil
	}
	if c.namespaceFlag != "" && c.namespaceFlag != prefix {
		return client.ObjectKey{}, fmt.Errorf("%q and --namespace %s name different namespaces: leave one out", arg, c.namespaceFlag)
	}
	return client.ObjectKey{Namespace: prefix, Name: name}, nil
}

// ListAllNamespaces lists objects in all namespaces. If that is forbidden, it lists only the user's
// namespace, and returns an error saying that the list is incomplete.
func (c *Client) ListAllNamespaces(ctx context.Context, kindName string, into client.ObjectList) error {
	err := c.List(ctx, into)
	if !apierrors.IsForbidden(err) {
		return c.WrapAPIError("listing the "+kindName+" of all namespaces", err)
	}
	if c.ListInNamespace(ctx, kindName, c.Namespace, into) == nil {
		return output.Failuref("you see only the %s of namespace %s. You need the permission to list them in all namespaces (%w)", kindName, c.Namespace, err)
	}
	return c.WrapAPIError("listing the "+kindName, err)
}

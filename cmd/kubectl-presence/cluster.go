package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/plugin/adoption"
)

// requestTimeout is the time limit of a request without --request-timeout.
const requestTimeout = 10 * time.Second

// cluster is the Kubernetes API of the kubeconfig.
type cluster struct {
	client.Client
	pods      typedcorev1.PodsGetter
	config    *rest.Config
	host      string
	name      string // the context of the kubeconfig, or else host
	namespace string
}

// connect returns the cluster of the kubeconfig. It sends no requests yet.
func (p *plugin) connect() (*cluster, error) {
	c, err := p.configured()
	switch {
	case clientcmd.IsEmptyConfig(err):
		return nil, errors.New("no cluster is configured: set --kubeconfig or the environment variable KUBECONFIG")
	case err != nil:
		return nil, fmt.Errorf("the kubeconfig can't be used: %w", err)
	}
	return c, nil
}

func (p *plugin) configured() (*cluster, error) {
	config, err := p.flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	// A credential plugin may ask the user to log in, which is part of the first request and can
	// take minutes. kubectl has no time limit either.
	if config.Timeout == 0 && config.ExecProvider == nil {
		config.Timeout = requestTimeout
	}
	config.QPS = -1
	config.WarningHandler = rest.NewWarningWriter(p.err, rest.WarningWriterOptions{Deduplicate: true})
	c := &cluster{config: config, host: config.Host}
	if raw, err := p.flags.ToRawKubeConfigLoader().RawConfig(); err == nil {
		c.name = cmp.Or(*p.flags.Context, raw.CurrentContext, c.host)
	}
	if c.namespace, _, err = p.flags.ToRawKubeConfigLoader().Namespace(); err != nil {
		return nil, err
	}
	scheme := runtime.NewScheme()
	if err := errors.Join(corev1.AddToScheme(scheme), appsv1.AddToScheme(scheme), policyv1.AddToScheme(scheme), networkingv1.AddToScheme(scheme),
		discoveryv1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	if c.Client, err = client.New(config, client.Options{Scheme: scheme, Mapper: mapper()}); err != nil {
		return nil, err
	}
	c.pods, err = typedcorev1.NewForConfig(config)
	return c, err
}

// mapper knows the kinds that the plugin uses, so that it needn't ask the API server for them.
func mapper() meta.RESTMapper {
	m := meta.NewDefaultRESTMapper(nil)
	for version, kinds := range map[schema.GroupVersion][]string{
		v1alpha1.GroupVersion:               {"Presence", "Failover"},
		corev1.SchemeGroupVersion:           {"Pod", "Service"},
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

// list lists the objects of a kind in a namespace.
func (c *cluster) list(ctx context.Context, what, namespace string, into client.ObjectList, o ...client.ListOption) error {
	return c.problem("listing the "+what+" in namespace "+namespace, c.List(ctx, into, append(o, client.InNamespace(namespace))...))
}

// server returns the pod in an argument: NAME, pod/NAME, or NAMESPACE/NAME as in Rollcall's logs.
func (c *cluster) server(p *plugin, arg string) (client.ObjectKey, error) {
	before, name, ok := strings.Cut(arg, "/")
	switch {
	case !ok:
		before, name = "pod", arg
	case before == "pods" || before == "po":
		before = "pod"
	}
	if name == "" || before == "" || strings.Contains(name, "/") {
		return client.ObjectKey{}, fmt.Errorf("%q is not a server: write the name of its pod, or NAMESPACE/NAME", arg)
	}
	if before == "pod" {
		return client.ObjectKey{Namespace: c.namespace, Name: name}, nil
	}
	if given := *p.flags.Namespace; given != "" && given != before {
		return client.ObjectKey{}, fmt.Errorf("%q and --namespace %s name different namespaces: leave one out", arg, given)
	}
	return client.ObjectKey{Namespace: before, Name: name}, nil
}

package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/rollcall-dev/rollcall/internal/severer/traffic"
)

const (
	// severerQueryTimeout is short, because a dead node delays the figures of all others by that time.
	severerQueryTimeout = 3 * time.Second
	severerPodSelector  = RollcallSelector + "," + ComponentLabel + "=sever"
)

// Severer names the severer of one node. Namespace is that of its installation.
type Severer struct{ Namespace, Node string }

// FetchTraffic asks a severer, through the API server, for the current requests of its node's pods. Its errors name
// neither node nor pod, so that callers can print a cause once for all nodes.
func (c *Client) FetchTraffic(ctx context.Context, s Severer) (*traffic.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, severerQueryTimeout)
	defer cancel()
	pod, err := c.findSevererPod(ctx, s)
	if err != nil {
		return nil, err
	}
	port, _ := namedPort(pod, httpPortName)
	body, err := c.podsGetter.Pods(s.Namespace).ProxyGet("", pod.Name, strconv.Itoa(port), traffic.Path, nil).Stream(ctx)
	switch {
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf(`you need the permission "get pods/proxy" in namespace %s`, s.Namespace)
	case apierrors.IsNotFound(err) && !IsObjectNotFound(err):
		return nil, errors.New("the severer is older than this plugin, or the Helm value agent.sever.askKernel is false")
	case err != nil:
		return nil, errors.New("the severer doesn't answer. Check its node, and that the Helm value networkPolicies.http allows the API server")
	}
	defer body.Close()
	var report traffic.Report
	if err := json.NewDecoder(io.LimitReader(body, maxResponseBytes)).Decode(&report); err != nil {
		return nil, errors.New("the severer's answer is unreadable. Use the plugin of the same version as Rollcall")
	}
	return &report, nil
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

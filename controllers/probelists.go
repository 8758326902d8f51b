package controllers

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/controllers/probelists"
)

// newProbeListPublisher returns the component that tells agents which pods to probe.
func (c *Controllers) newProbeListPublisher() (*probelists.Publisher, error) {
	clientset, err := kubernetes.NewForConfigAndClient(c.manager.GetConfig(), c.manager.GetHTTPClient())
	if err != nil {
		return nil, err
	}
	return probelists.New(probelists.Config{
		Client: clientset, Namespace: c.cfg.Namespace, Judgement: c.loop.loadLatestJudgement, FindPod: c.findCachedPod,
		Retrier: c.apiRetrier, Logger: c.cfg.Logger,
	}), nil
}

// findCachedPod returns the pod "namespace/name" from the cache, or nil.
func (c *Controllers) findCachedPod(ctx context.Context, podName string) *corev1.Pod {
	namespace, name, _ := strings.Cut(podName, "/")
	var pod corev1.Pod
	if c.manager.GetCache().Get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, &pod) != nil {
		return nil
	}
	return &pod
}

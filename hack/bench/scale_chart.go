//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-logr/logr"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/yaml"
	kube "sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/rollcall-dev/rollcall/test/chart/helm"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// renderedChart is the chart in the full profile, which is the one for large clusters.
type renderedChart struct {
	// objects are the roles, the admission policies and the ConfigMap of the installation.
	objects []*unstructured.Unstructured
	// The other fields are those of the controller's pod.
	serviceAccount string
	args           []string
	memoryLimit    int64
}

func renderChart(ctx context.Context) (c renderedChart, err error) {
	h, err := helm.Find()
	if err != nil {
		return c, err
	}
	// The API server couldn't reach the webhook that adds preStop hooks.
	text, err := h.Template(ctx, "--set", "profile=full,controller.preStopSeconds=0",
		"--kube-version", "1.37.0", "--api-versions", "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy")
	if err != nil {
		return c, err
	}
	for decoder := yaml.NewYAMLToJSONDecoder(strings.NewReader(text)); ; {
		o := &unstructured.Unstructured{}
		if err := decoder.Decode(&o.Object); errors.Is(err, io.EOF) {
			return c, nil
		} else if err != nil {
			return c, fmt.Errorf("reading the chart: %w", err)
		}
		switch group := o.GroupVersionKind().Group; {
		case group == "rbac.authorization.k8s.io", group == "admissionregistration.k8s.io", o.GetKind() == "ConfigMap":
			c.objects = append(c.objects, o)
		case o.GetKind() == "Deployment":
			var d appsv1.Deployment
			if err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &d); err != nil {
				return c, err
			}
			pod := d.Spec.Template.Spec
			c.serviceAccount, c.memoryLimit = pod.ServiceAccountName, pod.Containers[0].Resources.Limits.Memory().Value()
			c.args = slices.DeleteFunc(pod.Containers[0].Args, needsPod)
		}
	}
}

// needsPod reports whether an argument of the controller refers to the variables or the Secrets of its pod.
func needsPod(arg string) bool {
	return strings.Contains(arg, "$(") || strings.HasPrefix(arg, "--tls") || strings.HasPrefix(arg, "--token-file")
}

func (c renderedChart) install(ctx context.Context, plane *controlplane.ControlPlane) error {
	root, err := assets.RepoRoot()
	if err != nil {
		return err
	}
	log.SetLogger(logr.Discard()) // otherwise, controller-runtime prints a warning
	if err := plane.InstallCRDs(filepath.Join(root, "config", "crd", "bases")); err != nil {
		return err
	}
	api, err := kube.New(plane.AdminConfig(), kube.Options{})
	if err != nil {
		return err
	}
	if err := api.Create(ctx, &corev1.Namespace{Name: rollcallNamespace}); err != nil {
		return err
	}
	for _, o := range c.objects {
		if err := api.Create(ctx, o.DeepCopy()); err != nil {
			return fmt.Errorf("creating %s %s: %w", o.GetKind(), o.GetName(), err)
		}
	}
	return nil
}

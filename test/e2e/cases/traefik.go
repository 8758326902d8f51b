package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// gatewayCRDs is the directory into which programs/build copies the CRDs of the Gateway API.
const gatewayCRDs = "bin/e2e-programs/gateway-api"

const gatewayClass = `
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: traefik}
spec: {controllerName: traefik.io/gateway-controller}`

// The listener must have the port of ingressAddress.
const gatewayAndRoute = `
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: traefik
  listeners: [{name: web, protocol: HTTP, port: 8087}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{name: web}]
  rules: [{backendRefs: [{name: web, port: 8080}]}]`

// traefikScript creates the Ingress or the HTTPRoute that the clients need, and returns the command that starts Traefik.
func (s *side) traefikScript(ctx context.Context) (string, error) {
	var provider string
	var err error
	switch {
	case s.uses(throughHTTPRoute):
		provider, err = "kubernetesgateway", applyManifest(gatewayAndRoute)(ctx, s)
	case s.uses(throughIngress, throughGRPCIngress):
		provider, err = "kubernetesingress", s.kubectl(ctx, "create ingress web --rule '/*=web:8080'")
	default:
		return "", nil
	}
	if s.uses(throughGRPCIngress) {
		err = errors.Join(err, s.kubectl(ctx, "annotate service web traefik.ingress.kubernetes.io/service.serversscheme=h2c"))
	}
	// Without the first variable, Traefik uses the kubeconfig that the lab has for its own network.
	kubeconfig := filepath.Join(filepath.Dir(os.Getenv("KUBECONFIG")), "pki", "admin.kubeconfig")
	return fmt.Sprintf(`env -u KUBERNETES_SERVICE_HOST KUBECONFIG=%s "$PROGRAMS/traefik/bin/traefik" --global.checknewversion=false --global.sendanonymoususage=false `+
		"--entrypoints.web.address=%s --providers.%s.namespaces=%s &\n", quote(kubeconfig), ingressAddress, provider, s.namespace), err
}

// installGatewayAPI adds the CRDs while Rollcall runs, and removes them when the case ends.
func installGatewayAPI(ctx context.Context, a *attempt) error {
	a.atEnd(func(ctx context.Context) error {
		return a.run(ctx, "kubectl delete --ignore-not-found -f %s", gatewayCRDs)
	})
	_, err := a.shell(ctx, fmt.Sprintf(`kubectl apply --server-side -f %[1]s
kubectl wait --for condition=Established -f %[1]s
kubectl apply -f -`, gatewayCRDs), gatewayClass)
	return err
}

// waitUntilRouted waits until Rollcall has found the route to web.
func waitUntilRouted(ctx context.Context, s *side) error {
	return await(ctx, "Rollcall to find the route", startLimit, func() error {
		var p v1alpha1.Presence
		err := s.api.Get(ctx, client.ObjectKey{Namespace: s.namespace, Name: s.spec.presence.objectName()}, &p)
		return errors.Join(err, unless(slices.Contains(p.Status.RoutedServices, "web"), "status.routedServices is %v", p.Status.RoutedServices))
	})
}

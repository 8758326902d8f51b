package controlplane

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"k8s.io/client-go/rest"
)

// startAPIServer starts kube-apiserver with RBAC and service account tokens.
func (cp *ControlPlane) startAPIServer(ctx context.Context, config Config) error {
	port, err := portOrFree(config.APIServerPort)
	if err != nil {
		return err
	}
	cp.apiServerURL = "https://" + loopbackAddress(port)
	if cp.adminConfig, err = cp.RESTConfig("admin", "system:masters"); err != nil {
		return err
	}
	client, err := rest.HTTPClientFor(cp.adminConfig)
	if err != nil {
		return fmt.Errorf("creating a client for the API server: %w", err)
	}
	const issuer = "https://kubernetes.default.svc.cluster.local"
	cp.APIServer = &Daemon{
		name: "kube-apiserver", port: port, path: cmp.Or(config.APIServerPath, filepath.Join(cp.assetsDir, "kube-apiserver")),
		logPath: filepath.Join(cp.Dir(), "kube-apiserver.log"), startTimeout: config.StartTimeout, spawner: cp.spawner,
		checkReady: func(ctx context.Context) error {
			if err := checkHTTPStatus(ctx, client, cp.apiServerURL+"/readyz"); err != nil {
				return err
			}
			// The API server creates this namespace shortly after it is ready.
			return checkHTTPStatus(ctx, client, cp.apiServerURL+"/api/v1/namespaces/default")
		},
		env: []string{"GOGC=300"}, // the tests are short of processor time, and not of memory
		args: append([]string{
			"--etcd-servers=" + cp.Etcd.Endpoint(),
			"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", fmt.Sprintf("--secure-port=%d", port),
			"--cert-dir=" + cp.pki.dir,
			"--tls-cert-file=" + cp.pki.filePath("apiserver.crt"), "--tls-private-key-file=" + cp.pki.filePath("apiserver.key"),
			"--client-ca-file=" + cp.pki.filePath("ca.crt"),
			"--authorization-mode=RBAC", "--allow-privileged",
			"--service-cluster-ip-range=10.96.0.0/16",
			"--service-account-issuer=" + issuer,
			"--service-account-key-file=" + cp.pki.filePath("serviceaccount.key"),
			"--service-account-signing-key-file=" + cp.pki.filePath("serviceaccount.key"),
			// This plugin refuses pods in namespaces without a service account. Only the controller
			// manager would create one, and there is none.
			"--disable-admission-plugins=ServiceAccount",
			// Kubernetes doesn't allow a loopback address as the endpoint of its own Service.
			"--endpoint-reconciler-type=none",
		}, config.APIServerFlags...),
	}
	return cp.APIServer.start(ctx)
}

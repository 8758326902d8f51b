// Package controlplane runs a real etcd and kube-apiserver on the loopback interface, for the
// demo and for tests. There are no nodes, no scheduler and no controller manager. Nothing runs
// the pods, and tests set their status themselves.
package controlplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/process"
)

// DefaultStartTimeout is long enough for a busy machine with two cores.
const DefaultStartTimeout = 2 * time.Minute

// Config sets which programs run, and where they listen. All fields are optional.
type Config struct {
	// AssetsDir is the directory with etcd, kube-apiserver and kubectl. Empty: KUBEBUILDER_ASSETS,
	// or else the directory that `make assets` has filled.
	AssetsDir string
	// APIServerPath is the kube-apiserver to run. Empty: the one in AssetsDir.
	APIServerPath string
	// ParentDir is where the temporary directory for data, logs and keys is created. Empty: the
	// system's directory for temporary files.
	ParentDir string
	// EtcdPort and APIServerPort are ports on 127.0.0.1. Zero: any free port.
	EtcdPort, APIServerPort int
	// StartTimeout limits how long each program may take to start. Zero: DefaultStartTimeout.
	StartTimeout time.Duration
	// APIServerFlags are additional flags for kube-apiserver.
	APIServerFlags []string
}

func (c *Config) validateAndDefault() error {
	for name, port := range map[string]int{"EtcdPort": c.EtcdPort, "APIServerPort": c.APIServerPort} {
		if port < 0 || port > 65535 {
			return fmt.Errorf("%s is %d, and must be between 0 and 65535", name, port)
		}
	}
	if c.StartTimeout < 0 {
		return fmt.Errorf("StartTimeout is %s, and must not be negative", c.StartTimeout)
	}
	if c.StartTimeout == 0 {
		c.StartTimeout = DefaultStartTimeout
	}
	var err error
	c.AssetsDir, err = findAssets(c.AssetsDir)
	return err
}

// findAssets returns dir if it contains the programs. If dir is empty, it looks in the default places of
// Config.AssetsDir.
func findAssets(dir string) (string, error) {
	if dir != "" {
		if missing := assets.MissingPrograms(dir); len(missing) > 0 {
			return "", fmt.Errorf("%s has no %s", dir, strings.Join(missing, " and no "))
		}
		return dir, nil
	}
	if os.Getenv(assets.DirEnvVar) != "" {
		return assets.Find("")
	}
	root, err := assets.RepoRoot()
	if err != nil {
		return "", err
	}
	return assets.Find(root)
}

// ControlPlane is a running etcd and kube-apiserver. Its methods are safe for concurrent use,
// but not those of its Etcd and APIServer.
type ControlPlane struct {
	// Etcd is the etcd of the API server, whose keys all begin with /registry. Rollcall can use
	// the same etcd.
	Etcd      *Etcd
	APIServer *Daemon

	assetsDir       string
	dir             *process.TempDir
	spawner         *process.Spawner
	pki             *pki
	apiServerURL    string
	adminConfig     *rest.Config
	adminKubeconfig string
}

// Start starts both programs, and returns when the API server is ready. They run until Stop or
// until this process ends. The context limits only the start.
func Start(ctx context.Context, config Config) (*ControlPlane, error) {
	if err := config.validateAndDefault(); err != nil {
		return nil, err
	}
	dir, err := process.NewTempDir(config.ParentDir, "rollcall-controlplane-")
	if err != nil {
		return nil, err
	}
	cp := &ControlPlane{assetsDir: config.AssetsDir, dir: dir, spawner: process.NewSpawner()}
	if err := cp.start(ctx, config); err != nil {
		return nil, errors.Join(err, cp.Stop())
	}
	return cp, nil
}

func (cp *ControlPlane) start(ctx context.Context, config Config) error {
	etcd, err := startEtcd(ctx, cp.spawner, EtcdConfig{
		AssetsDir: config.AssetsDir, Port: config.EtcdPort, StartTimeout: config.StartTimeout,
	}, cp.dir.Path())
	if err != nil {
		return err
	}
	cp.Etcd = etcd
	cp.pki, err = newPKI(filepath.Join(cp.dir.Path(), "pki"))
	if err != nil {
		return err
	}
	if err := cp.startAPIServer(ctx, config); err != nil {
		return err
	}
	cp.adminKubeconfig, err = cp.WriteKubeconfig("admin", "system:masters")
	return err
}

// Stop kills both programs and removes their data.
func (cp *ControlPlane) Stop() error {
	cp.spawner.Close()
	return cp.dir.Remove()
}

// Dir is the directory with all data, logs (*.log) and keys. Stop removes it.
func (cp *ControlPlane) Dir() string { return cp.dir.Path() }

// URL is the address of the API server.
func (cp *ControlPlane) URL() string { return cp.apiServerURL }

// KubectlPath is the path of kubectl.
func (cp *ControlPlane) KubectlPath() string { return filepath.Join(cp.assetsDir, "kubectl") }

// AdminKubeconfig is the path of a kubeconfig with all permissions.
func (cp *ControlPlane) AdminKubeconfig() string { return cp.adminKubeconfig }

// AdminConfig returns a client configuration with all permissions, and without a rate limit.
func (cp *ControlPlane) AdminConfig() *rest.Config { return rest.CopyConfig(cp.adminConfig) }

// RESTConfig returns a client configuration for a user, who logs in with a certificate. The
// user has only the permissions that you grant with RBAC.
func (cp *ControlPlane) RESTConfig(user string, groups ...string) (*rest.Config, error) {
	cert, key, err := cp.pki.issueClientCert(user, groups)
	if err != nil {
		return nil, err
	}
	return &rest.Config{
		Host:   cp.apiServerURL,
		CAData: cp.pki.caPEM, CertData: cert, KeyData: key,
		QPS: -1,
	}, nil
}

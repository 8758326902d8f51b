package controlplane

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"time"

	"github.com/rollcall-dev/rollcall/test/process"
)

// EtcdConfig configures a standalone etcd. Each field has the same meaning as the corresponding field of
// Config.
type EtcdConfig struct {
	AssetsDir    string
	ParentDir    string
	Port         int
	StartTimeout time.Duration
}

// Etcd is a single etcd on the loopback interface, without TLS and without fsync.
type Etcd struct {
	*Daemon
	endpoint string
	stop     func() error
}

// StartEtcd starts an etcd that runs until Stop or until this process ends. The context limits
// only the start.
func StartEtcd(ctx context.Context, config EtcdConfig) (*Etcd, error) {
	var err error
	if config.AssetsDir, err = findAssets(config.AssetsDir); err != nil {
		return nil, err
	}
	if config.StartTimeout == 0 {
		config.StartTimeout = DefaultStartTimeout
	}
	dir, err := process.NewTempDir(config.ParentDir, "rollcall-etcd-")
	if err != nil {
		return nil, err
	}
	spawner := process.NewSpawner()
	stop := func() error {
		spawner.Close()
		return dir.Remove()
	}
	etcd, err := startEtcd(ctx, spawner, config, dir.Path())
	if err != nil {
		return nil, errors.Join(err, stop())
	}
	etcd.stop = stop
	return etcd, nil
}

// Endpoint returns the URL for etcd's clients.
func (e *Etcd) Endpoint() string { return e.endpoint }

// Stop kills etcd and removes its data. It does nothing if a ControlPlane started this etcd:
// stop the ControlPlane instead.
func (e *Etcd) Stop() error {
	if e.stop == nil {
		return nil
	}
	return e.stop()
}

func startEtcd(ctx context.Context, spawner *process.Spawner, config EtcdConfig, dir string) (*Etcd, error) {
	port, err := portOrFree(config.Port)
	if err != nil {
		return nil, err
	}
	etcd := &Etcd{endpoint: "http://" + loopbackAddress(port)}
	etcd.Daemon = &Daemon{
		name: "etcd", port: port, path: filepath.Join(config.AssetsDir, "etcd"),
		logPath: filepath.Join(dir, "etcd.log"), startTimeout: config.StartTimeout, spawner: spawner,
		checkReady: func(ctx context.Context) error {
			return checkHTTPStatus(ctx, http.DefaultClient, etcd.endpoint+"/health")
		},
		args: []string{
			"--name=default", "--data-dir=" + filepath.Join(dir, "etcd"), "--log-level=warn", "--unsafe-no-fsync",
			"--listen-client-urls=" + etcd.endpoint, "--advertise-client-urls=" + etcd.endpoint,
			// There are no other members, but etcd doesn't start without an address for them.
			"--listen-peer-urls=http://127.0.0.1:0",
		},
	}
	if err := etcd.start(ctx); err != nil {
		return nil, err
	}
	return etcd, nil
}

// checkHTTPStatus sends a GET request, and returns an error unless the response is 200 OK.
func checkHTTPStatus(ctx context.Context, client *http.Client, url string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return fmt.Errorf("asking %s: %w", url, err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return fmt.Errorf("asking %s: %w", url, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, 4096))
	return errors.Join(fmt.Errorf("%s answers %s: %s", url, resp.Status, body), err)
}

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/go-logr/logr"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
)

// common are the settings of all commands that run for a while.
type common struct {
	logLevel, logFormat string
	http                string
}

func (o *common) flags(f *pflag.FlagSet) {
	f.StringVar(&o.logLevel, "log-level", "info", "log level: debug, info, warn or error")
	f.StringVar(&o.logFormat, "log-format", "json", "log format: json or text")
	f.StringVar(&o.http, "http", "", "`address` for /metrics, /healthz and /readyz; empty: off")
}

func (o *common) check(c *checks) {
	if err := new(slog.LevelVar).UnmarshalText([]byte(o.logLevel)); err != nil {
		c.fail("log-level", "%q is not debug, info, warn or error", o.logLevel)
	}
	if o.logFormat != "json" && o.logFormat != "text" {
		c.fail("log-format", "%q is not json or text", o.logFormat)
	}
	if o.http != "" {
		c.address("http", o.http, true)
	}
}

// logger returns the logger, which controller-runtime and klog use too.
func (o *common) logger() *slog.Logger {
	var level slog.LevelVar
	_ = level.UnmarshalText([]byte(o.logLevel)) // check has validated it
	options := &slog.HandlerOptions{Level: &level}
	var handler slog.Handler = slog.NewJSONHandler(os.Stderr, options)
	if o.logFormat == "text" {
		handler = slog.NewTextHandler(os.Stderr, options)
	}
	log := slog.New(handler)
	ctrl.SetLogger(logr.FromSlogHandler(handler))
	klog.SetLogger(logr.FromSlogHandler(handler))
	return log
}

// registry returns a registry with the metrics of the process and of Go.
func registry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}

// portInUse names the flag to change if another program uses an address.
func portInUse(flag, address string, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%s is in use by another program: choose another address with --%s", address, flag)
	}
	return fmt.Errorf("--%s: %w", flag, err)
}

// etcdOptions are the settings for the connection to etcd.
type etcdOptions struct {
	endpoints     []string
	ca, cert, key string
}

func (o *etcdOptions) flags(f *pflag.FlagSet) {
	f.StringSliceVar(&o.endpoints, "etcd", nil, "etcd `endpoints`, http(s)://host:port, comma separated")
	f.StringVar(&o.ca, "etcd-ca", "", "PEM `file` with the authority that signed etcd's certificates")
	f.StringVar(&o.cert, "etcd-cert", "", "PEM `file` with the client certificate for etcd")
	f.StringVar(&o.key, "etcd-key", "", "PEM `file` with the key of --etcd-cert")
}

func (o *etcdOptions) check(c *checks) {
	if len(o.endpoints) == 0 {
		c.fail("etcd", "is needed: one or more endpoints, http(s)://host:port, comma separated")
	}
	for _, e := range o.endpoints {
		u, err := url.Parse(e)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Port() == "" || strings.Trim(u.Path, "/") != "" {
			c.fail("etcd", "%q is not an endpoint: write http://host:port or https://host:port", e)
		}
	}
	if (o.cert == "") != (o.key == "") {
		c.fail("etcd-cert", "and --etcd-key must be set together")
	}
}

// tls returns the TLS settings for the next connection, or nil for connections without TLS.
func (o *etcdOptions) tls(log *slog.Logger) (func() *tls.Config, error) {
	plain := func(endpoint string) bool { return strings.HasPrefix(endpoint, "http://") }
	if o.ca == "" && o.cert == "" || slices.ContainsFunc(o.endpoints, plain) {
		return nil, nil
	}
	files, err := certificate.New(certificate.Config{Cert: o.cert, Key: o.key, CA: o.ca, Logger: log})
	if err != nil {
		return nil, fmt.Errorf("--etcd-ca, --etcd-cert and --etcd-key: %w", err)
	}
	return func() *tls.Config { return files.Client("") }, nil
}

func (o *etcdOptions) open(ctx context.Context, log *slog.Logger, r prometheus.Registerer) (*store.Store, error) {
	config, err := o.tls(log)
	if err != nil {
		return nil, err
	}
	return store.Open(ctx, store.Config{Endpoints: o.endpoints, TLS: config, Logger: log, Registerer: r})
}

// kubeOptions are the settings for the Kubernetes API.
type kubeOptions struct{ kubeconfig string }

func (o *kubeOptions) flags(f *pflag.FlagSet) {
	f.StringVar(&o.kubeconfig, "kubeconfig", "", "kubeconfig `file`; empty: use the pod's ServiceAccount")
}

func (o *kubeOptions) rest() (*rest.Config, error) {
	if o.kubeconfig == "" {
		config, err := rest.InClusterConfig()
		if err != nil {
			return nil, errors.New("--kubeconfig is needed, because this isn't a pod with a ServiceAccount")
		}
		return config, nil
	}
	config, err := clientcmd.BuildConfigFromFlags("", o.kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("--kubeconfig: %w", err)
	}
	return config, nil
}

// runPart calls start and waits for everything that it adds to the group. All of it ends when ctx
// ends or one of them fails.
func runPart(ctx context.Context, start func(ctx context.Context, group *errgroup.Group) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return start(ctx, group) })
	if err := group.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		return failure{err}
	}
	return nil
}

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

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// commonOptions are the settings of all long-running commands.
type commonOptions struct {
	logLevel, logFormat string
	httpAddress         string
}

func (o *commonOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.logLevel, "log-level", "info", "log level: debug, info, warn or error")
	f.StringVar(&o.logFormat, "log-format", "json", "log format: json or text")
	f.StringVar(&o.httpAddress, "http", "", "`address` for /metrics, /healthz and /readyz. Except on localhost, /metrics needs a token that RBAC allows; empty: off")
}

func (o *commonOptions) validate(c *flagValidator) {
	if err := new(slog.LevelVar).UnmarshalText([]byte(o.logLevel)); err != nil {
		c.addErrorf("log-level", "%q is not debug, info, warn or error", o.logLevel)
	}
	if o.logFormat != "json" && o.logFormat != "text" {
		c.addErrorf("log-format", "%q is not json or text", o.logFormat)
	}
	if o.httpAddress != "" {
		c.validateAddress("http", o.httpAddress, true)
	}
}

// newLogger creates the logger, and makes controller-runtime and klog use it too.
func (o *commonOptions) newLogger() *slog.Logger {
	var level slog.LevelVar
	_ = level.UnmarshalText([]byte(o.logLevel)) // validate has already rejected an invalid level
	options := &slog.HandlerOptions{Level: &level}
	var handler slog.Handler = slog.NewJSONHandler(os.Stderr, options)
	if o.logFormat == "text" {
		handler = slog.NewTextHandler(os.Stderr, options)
	}
	handler = quietCancellationHandler{handler}
	log := slog.New(handler)
	ctrl.SetLogger(logr.FromSlogHandler(handler))
	klog.SetLogger(logr.FromSlogHandler(handler))
	return log
}

// newMetricsRegistry returns a registry with the metrics of the process and of Go.
func newMetricsRegistry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}

// wrapListenError adds the name of the address flag to an error from net.Listen. It also adds a hint if the
// address is already in use.
func wrapListenError(flag, address string, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%s is in use by another program: choose another address with --%s", address, flag)
	}
	return fmt.Errorf("--%s: %w", flag, err)
}

// etcdOptions are the settings for the connection to etcd.
type etcdOptions struct {
	endpoints                 []string
	caFile, certFile, keyFile string
}

func (o *etcdOptions) addFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&o.endpoints, "etcd", nil, "etcd `endpoints`, http(s)://host:port, comma separated")
	f.StringVar(&o.caFile, "etcd-ca", "", "PEM `file` with the authority that signed etcd's certificates")
	f.StringVar(&o.certFile, "etcd-cert", "", "PEM `file` with the client certificate for etcd")
	f.StringVar(&o.keyFile, "etcd-key", "", "PEM `file` with the key of --etcd-cert")
}

func (o *etcdOptions) validate(c *flagValidator) {
	if len(o.endpoints) == 0 {
		c.addErrorf("etcd", "is needed: one or more endpoints, http(s)://host:port, comma separated")
	}
	for _, e := range o.endpoints {
		u, err := url.Parse(e)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Port() == "" || strings.Trim(u.Path, "/") != "" {
			c.addErrorf("etcd", "%q is not an endpoint: write http://host:port or https://host:port", e)
		}
	}
	if (o.certFile == "") != (o.keyFile == "") {
		c.addErrorf("etcd-cert", "and --etcd-key must be set together")
	}
}

// etcdTLSConfig returns a function that provides the current TLS config for each connection, or nil if TLS is
// off.
func (o *etcdOptions) etcdTLSConfig(log *slog.Logger) (func() *tls.Config, error) {
	isPlainHTTP := func(endpoint string) bool { return strings.HasPrefix(endpoint, "http://") }
	if o.caFile == "" && o.certFile == "" || slices.ContainsFunc(o.endpoints, isPlainHTTP) {
		return nil, nil
	}
	files, err := certificate.NewReloader(certificate.Config{CertFile: o.certFile, KeyFile: o.keyFile, CAFile: o.caFile, Logger: log})
	if err != nil {
		return nil, fmt.Errorf("--etcd-ca, --etcd-cert and --etcd-key: %w", err)
	}
	return func() *tls.Config { return files.ClientConfig("") }, nil
}

func (o *etcdOptions) openStore(ctx context.Context, log *slog.Logger, r prometheus.Registerer) (*store.Store, error) {
	config, err := o.etcdTLSConfig(log)
	if err != nil {
		return nil, err
	}
	return store.Open(ctx, store.Config{Endpoints: o.endpoints, TLS: config, Logger: log, Registerer: r})
}

// kubeOptions are the settings for the Kubernetes API.
type kubeOptions struct{ kubeconfig string }

func (o *kubeOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.kubeconfig, "kubeconfig", "", "kubeconfig `file`; empty: use the pod's ServiceAccount")
}

func (o *kubeOptions) restConfig() (*rest.Config, error) {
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

// runComponent calls start with a new errgroup, and then waits for the goroutines in that group. The
// goroutines stop when ctx is cancelled or one of them fails.
func runComponent(ctx context.Context, start func(ctx context.Context, group *errgroup.Group) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return start(ctx, group) })
	if err := group.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		return commandError{err}
	}
	return nil
}

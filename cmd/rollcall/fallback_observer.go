package main

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// fallbackObserverOptions configure the fallback observer, with which a heartbeat server or a controller
// probes servers when too few node agents are available to do so.
type fallbackObserverOptions struct {
	tlsClientOptions
	tokenFile string
	// node and zone are where this pod runs.
	node, zone string
}

// addFlags registers the flags, with prefix in front of their names. The heartbeat server needs a prefix,
// because the names would otherwise clash with its own flags.
func (o *fallbackObserverOptions) addFlags(f *pflag.FlagSet, prefix string) {
	o.tlsClientOptions.flagPrefix = prefix
	o.tlsClientOptions.addFlags(f)
	f.StringVar(&o.tokenFile, prefix+"token-file", "", "`file` with a credential that may report. With it, this process observes heartbeat servers if too few agents can; empty: off")
}

func (o *fallbackObserverOptions) validate(c *flagValidator) {
	o.tlsClientOptions.validate(c)
	if o.tokenFile != "" && o.node == "" {
		c.addErrorf("node", "is needed with --%stoken-file", o.flagPrefix)
	}
}

// newFallbackObserver returns a fallback observer, or nil if no credential is set. name identifies the
// observer in reports. namespace is the namespace of the installation.
func (o *fallbackObserverOptions) newFallbackObserver(s *store.Store, name, namespace string, log *slog.Logger, metrics prometheus.Registerer) (*prober.Fallback, error) {
	if o.tokenFile == "" {
		log.Info("Not observing servers in place of missing agents, because no credential is set")
		return nil, nil
	}
	tlsConfig, err := o.clientTLSConfig(log)
	if err != nil {
		return nil, fmt.Errorf("connecting to servers to observe them: %w", err)
	}
	return prober.NewFallback(prober.FallbackConfig{
		Name: name, Node: o.node, Zone: o.zone, ProcessStartUnixNanos: time.Now().UnixNano(), Presence: namespace + "/nodes",
		Token: client.TokenFile(o.tokenFile), TLS: tlsConfig, Store: s, Logger: log, Registerer: metrics,
	})
}

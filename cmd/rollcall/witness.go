package main

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/probe/fallbackprober"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// witnessOptions make a server or controller observe other servers if too few agents can.
type witnessOptions struct {
	tlsClientOptions
	tokenFile string
	// node and zone of this pod.
	node, zone string
}

// flags adds the flags. A heartbeat server uses a prefix, because its own flags have the same
// names.
func (o *witnessOptions) flags(f *pflag.FlagSet, prefix string) {
	o.tlsClientOptions.prefix = prefix
	o.tlsClientOptions.flags(f)
	f.StringVar(&o.tokenFile, prefix+"token-file", "", "`file` with a credential that may report. With it, this process observes heartbeat servers if too few agents can; empty: off")
}

func (o *witnessOptions) check(c *checks) {
	o.tlsClientOptions.check(c)
	if o.tokenFile != "" && o.node == "" {
		c.fail("node", "is needed with --%stoken-file", o.prefix)
	}
}

// witness returns a Witness, or nil without a credential. name identifies it in reports. namespace
// is the namespace of the installation.
func (o *witnessOptions) witness(s *store.Store, name, namespace string, log *slog.Logger, metrics prometheus.Registerer) (*fallbackprober.Observer, error) {
	if o.tokenFile == "" {
		log.Info("Not observing servers in place of missing agents, because no credential is set")
		return nil, nil
	}
	secure, err := o.config(log)
	if err != nil {
		return nil, fmt.Errorf("connecting to servers to observe them: %w", err)
	}
	return fallbackprober.New(fallbackprober.Config{
		Name: name, Node: o.node, Zone: o.zone, Boot: time.Now().UnixNano(), Presence: namespace + "/nodes",
		Token: client.TokenFile(o.tokenFile), TLS: secure, Store: s, Logger: log, Registerer: metrics,
	})
}

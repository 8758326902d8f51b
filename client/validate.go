package client

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Validate returns all errors in a Config, each with the name of its field. New and Dial call it.
func (c Config) Validate() error { return c.withDefaults().validate() }

func (c Config) withDefaults() Config {
	c.Interval = cmp.Or(c.Interval, DefaultInterval)
	c.BackgroundInterval = cmp.Or(c.BackgroundInterval, c.Interval)
	c.AckTimeout = cmp.Or(c.AckTimeout, DefaultAckTimeout)
	c.MinAckTimeout = cmp.Or(c.MinAckTimeout, min(DefaultMinAckTimeout, c.AckTimeout))
	c.Misses = cmp.Or(c.Misses, DefaultMisses)
	c.AvoidFor = cmp.Or(c.AvoidFor, DefaultAvoidFor)
	c.MinBackoff = cmp.Or(c.MinBackoff, DefaultMinBackoff)
	c.MaxBackoff = cmp.Or(c.MaxBackoff, max(DefaultMaxBackoff, c.MinBackoff))
	switch {
	case c.Jitter == 0 && c.Heartbeat == nil:
		c.Jitter = DefaultJitter
	case c.Jitter < 0:
		c.Jitter = 0
	}
	if c.Dialer == nil {
		c.Dialer = (&net.Dialer{}).DialContext
	}
	if c.TLS != nil && c.TLS.ClientSessionCache == nil {
		c.TLS = c.TLS.Clone()
		c.TLS.ClientSessionCache = new(lastTLSSessionCache)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	} else {
		c.Logger = c.Logger.With("client", c.ClientID)
	}
	if c.Clock == nil {
		c.Clock = systemClock{}
	}
	c.Attributes = maps.Clone(c.Attributes)
	return c
}

// validate checks a Config whose defaults have been applied.
func (c Config) validate() error {
	var errs []error
	check := func(field string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", field, err))
		}
	}
	require := func(field string, ok bool, format string, args ...any) {
		if !ok {
			check(field, fmt.Errorf(format, args...))
		}
	}
	require("Servers", len(c.Servers) > 0, "none is set")
	for _, a := range c.Servers {
		check("Servers", checkAddress(a))
	}
	_, _, err := wire.ParseUserName(c.Presence)
	require("Presence", err == nil, "%q must be namespace/name", c.Presence)
	require("ClientID", wire.ValidClientID(c.ClientID), "%q must have 1 to %d bytes of UTF-8, and no U+0000", c.ClientID, wire.MaxClientIDBytes)
	require("Token", c.Token == nil || c.Password == "", "is set together with Password: set only one of them")
	const maxInterval = math.MaxUint16 * time.Second
	require("Interval", c.Interval > 0 && c.Interval <= maxInterval, "%v is not between 0 and %v", c.Interval, maxInterval)
	require("BackgroundInterval", c.BackgroundInterval > 0 && c.BackgroundInterval <= maxInterval, "%v is not between 0 and %v", c.BackgroundInterval, maxInterval)
	require("Jitter", c.Jitter < 1, "%v is not below 1", c.Jitter)
	check("HeartbeatState", validateStrategyState(c.Heartbeat, c.HeartbeatState))
	require("Network", len(c.Network) <= adaptive.MaxNetworkName, "longer than %d bytes", adaptive.MaxNetworkName)
	check("Place", c.Place.validate())
	require("AckTimeout", c.AckTimeout >= 0, "%v is negative", c.AckTimeout)
	require("MinAckTimeout", c.MinAckTimeout >= 0 && (c.AckTimeout < 0 || c.MinAckTimeout <= c.AckTimeout), "%v is not between 0 and AckTimeout, %v", c.MinAckTimeout, c.AckTimeout)
	require("Misses", c.Misses >= 0, "%d is negative", c.Misses)
	require("AvoidFor", c.AvoidFor >= 0, "%v is negative", c.AvoidFor)
	require("MinBackoff", c.MinBackoff >= 0, "%v is negative", c.MinBackoff)
	require("MaxBackoff", c.MaxBackoff >= c.MinBackoff, "%v is less than MinBackoff, %v", c.MaxBackoff, c.MinBackoff)
	require("UDP", !c.UDP || c.TLS != nil, "needs TLS, because the server sends the key for datagrams over TLS")
	check("Attributes", checkAttributes(c.Attributes))
	require("Will", len(c.Will) <= wire.MaxWillBytes, "longer than %d bytes", wire.MaxWillBytes)
	require("Resend", c.Resend >= 0 && c.Resend <= MaxResend, "%v is not between 0 and %v", c.Resend, MaxResend)
	return errors.Join(errs...)
}

// validateStrategyState returns an error if s can't be a stored state of a strategy.
func validateStrategyState(strategy adaptive.Strategy, s adaptive.State) error {
	if s.Strategy == "" {
		return nil
	}
	if strategy == nil {
		return errors.New("is set without a Heartbeat")
	}
	data, err := json.Marshal(s)
	if err == nil {
		_, err = adaptive.Decode(data)
	}
	return err
}

// checkAddress returns an error if s isn't host:port.
func checkAddress(s string) error {
	host, port, err := net.SplitHostPort(s)
	if err != nil || host == "" {
		return fmt.Errorf("%q is not host:port", s)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q: the port is not between 1 and 65535", s)
	}
	return nil
}

package main

import (
	"fmt"
	"strings"
	"time"
)

// These constants add up the network traffic of one heartbeat, which takes three packets: a PINGREQ, a
// PINGRESP that also carries the TCP acknowledgement, and the TCP acknowledgement of the PINGRESP.
const (
	// tcpIPHeaderBytes is an IPv4 and a TCP header with timestamps (RFC 791, 9293, 7323).
	tcpIPHeaderBytes = 20 + 32
	mqttPingBytes    = 2
	// tlsRecordOverheadBytes is what TLS 1.3 adds to each record (RFC 8446, section 5).
	tlsRecordOverheadBytes = 5 + 1 + 16

	heartbeatBytes = 3*tcpIPHeaderBytes + 2*(mqttPingBytes+tlsRecordOverheadBytes)
	// defaultClientOfflineGrace is the default of clients.grace in a Presence.
	defaultClientOfflineGrace = 5 * time.Second
)

// heartbeatCostsTable compares heartbeat intervals of the Go SDK: their traffic, and how soon a failure is detected.
func heartbeatCostsTable(string, []string) (string, error) {
	var rows [][]string
	for _, profile := range []struct {
		settings             string
		interval, ackTimeout time.Duration
		maxAttempts          int
	}{
		{"`Interval: 1s, AckTimeout: 1s`", time.Second, time.Second, 2},
		{"the defaults", 10 * time.Second, 2 * time.Second, 2},
		{"`BackgroundInterval: 5m`", 5 * time.Minute, 8 * time.Second, 2},
		{"`NewBisect`, on a network that allows 30 min", 1780 * time.Second, 8 * time.Second, 4},
	} {
		bytes := (24 * time.Hour).Seconds() / profile.interval.Seconds() * heartbeatBytes
		rows = append(rows, []string{
			profile.settings, fmt.Sprintf("%.0f kB", bytes/1000), formatRoundedDuration(profile.interval*3/2 + defaultClientOfflineGrace), formatRoundedDuration(profile.interval + time.Duration(profile.maxAttempts)*profile.ackTimeout),
		})
	}
	return markdownTable([]string{
		"the client's settings",
		"the client's traffic per day, with TLS",
		"time until Rollcall marks a silent client as offline",
		"time until the client leaves a hung heartbeat server",
	}, rows), nil
}

func formatRoundedDuration(d time.Duration) string {
	if d < time.Minute {
		return strings.TrimSuffix(fmt.Sprintf("%.1f", d.Seconds()), ".0") + " s"
	}
	return fmt.Sprintf("%.0f min", d.Minutes())
}

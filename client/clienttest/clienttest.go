// Package clienttest runs heartbeat servers for tests.
//
// Deprecated: it is a test tool of Rollcall, and gets no new features.
package clienttest

import (
	"testing"

	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/servers"
)

// Presence is the name of the Presence that test clients must use. Namespace is the namespace of the test
// servers.
const (
	Presence  = servers.PresenceName
	Namespace = servers.Namespace
)

type (
	// Config configures a Site.
	Config = servers.Config
	// Site is a group of test heartbeat servers, together with their etcd.
	Site = servers.Cluster
	// Server is one server process.
	Server = servers.Server
)

// Main must be called first in TestMain.
func Main() { servers.ServeIfChildProcess() }

// Start runs servers until the test ends.
func Start(t testing.TB, c Config) *Site { t.Helper(); return servers.Start(t, c) }

// Incarnation returns the ID that identifies the running process of the named test server.
func Incarnation(name string) string { return servers.Incarnation(name) }

// Eventually waits until ok returns true.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	harness.Eventually(t, what, ok)
}

// Package sampler reports what the kernel of this node knows about the servers on it.
//
// Deprecated: it is a part of the severer, and gets no new features. Run `rollcall sever`.
package sampler

import (
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sampler"
)

type (
	// Config configures a Sampler.
	Config = sampler.Config
	// Sampler watches the servers of its node.
	Sampler = sampler.Sampler
	// Cluster tells a Sampler what to watch.
	Cluster = sampler.Cluster
	// KubeCluster is a Cluster that reads the Kubernetes API.
	KubeCluster = sampler.KubeCluster
	// Target is a server to watch.
	Target = sampler.Target
	// HangRole says whether the Sampler looks for the cause of a server's hang.
	HangRole = sampler.HangRole
)

// New returns a Sampler.
func New(cfg Config) (*Sampler, error) { return sampler.New(cfg) }

// NewCluster returns the KubeCluster of a node.
func NewCluster(config *rest.Config, installation v1alpha1.Installation, node string) (*KubeCluster, error) {
	return sampler.NewCluster(config, installation, node)
}

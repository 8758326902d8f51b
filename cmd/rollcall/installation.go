package main

import (
	"context"

	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// installationOptions are the flags that say which Rollcall installation this process belongs to. A cluster
// can have several installations.
type installationOptions struct {
	namespace             string
	isDefaultInstallation bool
}

func (o *installationOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.namespace, "namespace", "", "`namespace` of the installation and of this pod")
	f.BoolVar(&o.isDefaultInstallation, "default-installation", true,
		"also handle Presences without the label "+v1alpha1.InstallationLabel+". If the cluster has several installations, set it in only one of them")
}

func (o *installationOptions) validate(c *flagValidator) { c.require("namespace", o.namespace) }

func (o *installationOptions) installation() v1alpha1.Installation {
	return v1alpha1.Installation{Namespace: o.namespace, LabelledOnly: !o.isDefaultInstallation}
}

// claimStoreOwnership marks the etcd as belonging to this installation. It returns an error if another installation
// uses that etcd.
func (o *installationOptions) claimStoreOwnership(ctx context.Context, s *store.Store) error {
	return s.ClaimForInstallation(ctx, o.namespace)
}

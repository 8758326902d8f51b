package controlplane

import (
	"fmt"

	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

// InstallCRDs applies the CustomResourceDefinitions in the files of dir, and waits until the API server serves them.
func (cp *ControlPlane) InstallCRDs(dir string) error {
	installed, err := envtest.InstallCRDs(cp.AdminConfig(), envtest.CRDInstallOptions{Paths: []string{dir}, MaxTime: DefaultStartTimeout})
	if err != nil {
		return fmt.Errorf("installing the CRDs in %s: %w", dir, err)
	}
	if len(installed) == 0 {
		return fmt.Errorf("there is no CustomResourceDefinition in %s", dir)
	}
	return nil
}

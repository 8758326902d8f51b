package chart

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// installOperatorCRDs installs the CRDs of the operators that the chart supports.
func (c *testCluster) installOperatorCRDs(t *testing.T) {
	t.Helper()
	for _, o := range []struct{ module, crds string }{
		{"github.com/prometheus-operator/prometheus-operator@v0.93.0", "example/prometheus-operator-crd"},
		{"github.com/cert-manager/cert-manager@v1.21.3", "deploy/crds"},
		{"sigs.k8s.io/gateway-api@v1.6.3", "config/crd/standard"},
	} {
		out, err := exec.CommandContext(t.Context(), "go", "mod", "download", "-json", o.module).Output()
		var module struct{ Dir, Error string }
		if e := json.Unmarshal(out, &module); e != nil || module.Dir == "" {
			t.Fatalf("downloading %s: %v %v %s", o.module, err, e, module.Error)
		}
		if err := controlplane.ForTest(t).InstallCRDs(t.Context(), filepath.Join(module.Dir, o.crds)); err != nil {
			t.Fatal(err)
		}
	}
}

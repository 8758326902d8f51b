package chart

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// operatorCRDs names the CRDs of an operator that the chart or an example uses. The operators' other CRDs
// have several megabytes, and would slow down the API server and each run of Helm.
type operatorCRDs struct {
	module string
	// filePrefix is the path of each CRD's file in the module, up to the name of its resource.
	filePrefix string
	resources  []string
}

var (
	prometheusCRDs = operatorCRDs{
		module:     "github.com/prometheus-operator/prometheus-operator@v0.93.0",
		filePrefix: "example/prometheus-operator-crd/monitoring.coreos.com_",
		resources:  []string{"podmonitors", "servicemonitors", "prometheusrules"},
	}
	certManagerCRDs = operatorCRDs{
		module:     "github.com/cert-manager/cert-manager@v1.21.3",
		filePrefix: "deploy/crds/cert-manager.io_",
		resources:  []string{"certificates", "issuers"},
	}
	gatewayCRDs = operatorCRDs{
		module:     "sigs.k8s.io/gateway-api@v1.6.3",
		filePrefix: "config/crd/standard/gateway.networking.k8s.io_",
		resources:  []string{"httproutes", "backendtlspolicies"},
	}
)

func (c *testCluster) installCRDs(t *testing.T, crds operatorCRDs) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "mod", "download", "-json", crds.module).Output()
	var module struct{ Dir, Error string }
	if e := json.Unmarshal(out, &module); e != nil || module.Dir == "" {
		t.Fatalf("downloading %s: %v %v %s", crds.module, err, e, module.Error)
	}
	dir := t.TempDir()
	for _, resource := range crds.resources {
		file := resource + ".yaml"
		if err := os.Symlink(filepath.Join(module.Dir, crds.filePrefix+file), filepath.Join(dir, file)); err != nil {
			t.Fatal(err)
		}
	}
	if err := controlplane.ForTest(t).InstallCRDs(dir); err != nil {
		t.Fatal(err)
	}
}

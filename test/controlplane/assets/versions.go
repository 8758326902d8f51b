package assets

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// oldestMinorPattern matches the line of Chart.yaml with the oldest version that the chart supports.
var oldestMinorPattern = regexp.MustCompile(`(?m)^kubeVersion: ">=1\.(\d+)\.`)

// MinorVersion returns KubeVersion without its last number, such as 1.36.
func MinorVersion() string { return KubeVersion[:strings.LastIndex(KubeVersion, ".")] }

// OlderVersions returns the minor versions before MinorVersion that the chart supports, the oldest first.
func OlderVersions(root string) ([]string, error) {
	path := filepath.Join(root, "charts", "rollcall", "Chart.yaml")
	chart, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("reading the supported versions: %w", err)
	}
	match := oldestMinorPattern.FindSubmatch(chart)
	if match == nil {
		return nil, fmt.Errorf(`%s needs a line such as kubeVersion: ">=1.30.0-0"`, path)
	}
	oldest, _ := strconv.Atoi(string(match[1]))
	newest, _ := strconv.Atoi(strings.TrimPrefix(MinorVersion(), "1."))
	var versions []string
	for minor := oldest; minor < newest; minor++ {
		versions = append(versions, fmt.Sprintf("1.%d", minor))
	}
	return versions, nil
}

// OlderAPIServerPath is where hack/assets puts the kube-apiserver of one of the OlderVersions. Find
// doesn't look there.
func OlderAPIServerPath(root, version string) string {
	return filepath.Join(root, "bin", "k8s", "older", "kube-apiserver-"+version+"-"+Platform())
}

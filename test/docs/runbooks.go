package docs

import (
	"maps"
	"strings"
)

// RunbookManifests are the objects that an incident leaves behind, and that the commands of the runbooks list.
const RunbookManifests = `
apiVersion: rollcall.dev/v1alpha1
kind: Failover
metadata: {name: drained, namespace: rollcall-system}
spec: {presence: servers, server: rollcall-server-1}
---
apiVersion: v1
kind: Event
metadata: {name: example, namespace: rollcall-system}
involvedObject: {kind: Pod, name: example, namespace: rollcall-system}
type: Warning
reason: FailedScheduling
`

// NothingFound is what kubectl prints if a list is empty. It succeeds all the same.
const NothingFound = "No resources found"

// podsOfSmallProfile replaces the pods that only the full profile has.
var podsOfSmallProfile = strings.NewReplacer("deploy/rollcall-controller", "rollcall-server-0", "rollcall-etcd-0", "rollcall-server-0")

// Runbooks returns the CommandPages that are runbooks.
func Runbooks() (all []CommandPage) {
	for _, p := range CommandPages {
		if strings.HasPrefix(p.Path, "docs/runbooks/") {
			all = append(all, p)
		}
	}
	return all
}

// PauseOnNode returns the only command of the runbooks that runs on a node. It is empty if the runbooks have none.
func PauseOnNode(blocks []CodeBlock) string {
	for _, b := range blocks {
		if b.Page == "docs/runbooks/README.md" && strings.HasPrefix(b.Code, "crictl ") {
			return b.Code
		}
	}
	return ""
}

// InSmallProfile returns the page with the values that a reader fills in for the small profile. The commands
// themselves stay as written.
func (p CommandPage) InSmallProfile() CommandPage {
	p.Placeholders = maps.Clone(p.Placeholders)
	for placeholder, value := range p.Placeholders {
		p.Placeholders[placeholder] = podsOfSmallProfile.Replace(value)
	}
	return p
}

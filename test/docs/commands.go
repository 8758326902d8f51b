package docs

import (
	"regexp"
	"strings"
)

// PrerequisiteManifests are the objects that the commands in the docs expect in the cluster, in addition to an
// installation.
const PrerequisiteManifests = `
apiVersion: v1
kind: Namespace
metadata: {name: im}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: app, namespace: im}
---
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: android, namespace: im}
spec: {clients: {}}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: web, namespace: shop}
spec: {servers: {selector: {matchLabels: {app: web}}, port: 8080, probe: {http: {path: /}}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web, namespace: shop}
spec: {podSelector: {matchLabels: {app: web}}, ingress: [{from: [{podSelector: {}}]}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 0
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web}]}
---
apiVersion: rollcall.dev/v1alpha1
kind: Failover
metadata: {name: drained, namespace: rollcall-system}
spec: {presence: servers, server: rollcall-server-1}
`

// A CommandPage is a page of the docs with commands that run against a cluster.
type CommandPage struct {
	Path string
	// Placeholders maps placeholders, such as NAME, to the values that a reader would fill in.
	Placeholders map[string]string
	// Only matches the commands that run. If it is nil, all of them run.
	Only *regexp.Regexp
}

// CommandPages lists the pages whose commands are tested, in the order in which the commands must run.
var CommandPages = []CommandPage{
	{Path: "docs/reference/access.md"},
	{Path: "docs/reference/presence.md"},
	{Path: "docs/reference/failover.md"},
	{Path: "docs/react-to-failovers.md", Placeholders: map[string]string{"NAME": "drained"}},
	{Path: "docs/reference/cli.md", Placeholders: map[string]string{"NAME": "web -n shop"}},
	{Path: "docs/troubleshooting.md", Placeholders: map[string]string{"NAME": "servers -n rollcall-system"}},
	{Path: "docs/runbooks/README.md"},
	// Only TestRunbooks restarts a container, so the other tests have no previous log.
	{Path: "docs/runbooks/RollcallNobodyLeads.md", Placeholders: map[string]string{"POD -c controller --previous": "deploy/rollcall-controller -c controller"}},
	{Path: "docs/runbooks/RollcallActed.md"},
	{Path: "docs/runbooks/RollcallMoveUndone.md"},
	{Path: "docs/runbooks/RollcallNoRoom.md"},
	{Path: "docs/runbooks/RollcallClientsStranded.md"},
	{Path: "docs/runbooks/RollcallPaused.md"},
	{Path: "docs/runbooks/RollcallFailoverAdvised.md", Placeholders: map[string]string{"NAME": "servers", "SERVER": "rollcall-server-0"}},
	{Path: "docs/runbooks/RollcallFailoversFail.md", Placeholders: map[string]string{"NAME": "drained"}},
	{Path: "docs/runbooks/RollcallFrozen.md", Placeholders: map[string]string{"NAME": "servers", "SERVER": "rollcall-server-2"}},
	{Path: "docs/runbooks/RollcallGossipApart.md"},
	{Path: "docs/runbooks/RollcallAgentWithoutServer.md", Placeholders: map[string]string{"POD": "daemonset/rollcall-agent"}},
	{Path: "docs/runbooks/RollcallClientsRefused.md"},
	{Path: "docs/runbooks/RollcallTransitionsWait.md"},
	{Path: "docs/runbooks/RollcallEtcdAway.md"},
	{Path: "docs/runbooks/RollcallEtcdNoLeader.md", Placeholders: map[string]string{"POD": "rollcall-etcd-0"}},
	{Path: "docs/runbooks/RollcallEtcdFragmented.md"},
	{Path: "docs/runbooks/RollcallEtcdFull.md"},
	{Path: "docs/runbooks/RollcallEtcdSlowDisk.md", Placeholders: map[string]string{"POD": "rollcall-etcd-0"}},
	{Path: "docs/handover.md"},
	{Path: "docs/operations.md", Placeholders: map[string]string{"FAST": "lab-local"}},
	// TestGuides in test/e2e runs the other commands of this page.
	{Path: "docs/install.md", Only: regexp.MustCompile(`^(kubectl annotate|helm install) `)},
}

// commonPlaceholders has the values of the placeholders that all pages use.
var commonPlaceholders = map[string]string{"SERVER": "rollcall-system/rollcall-server-2", "NAMESPACE": "rollcall-system", "PRESENCE": "servers -n rollcall-system", "N": "0"}

// clusterCommandPattern matches the commands that need a cluster.
var clusterCommandPattern = regexp.MustCompile(`(?m)^(kubectl|helm|ctl|etcdctl) `)

// skippedCommandPattern matches texts that only name a command or show its syntax. It also matches the command that
// serves a web page, because that command doesn't end by itself.
var skippedCommandPattern = regexp.MustCompile(`^(helm \w+( --\S+)*|kubectl drain|kubectl presence( adopt( SERVICE)?| drain| who( CLIENT)?| why| network-policy| ui.*)?|.* \\\| .*)\n$`)

// etcdctlDefinition begins the shell function that a runbook defines for its own commands.
const etcdctlDefinition = "etcdctl() {"

// optionalArgumentPattern matches an argument that a reader may leave out.
var optionalArgumentPattern = regexp.MustCompile(` \[[A-Z]+\]`)

// Commands returns the page's commands from all blocks, with the placeholders replaced.
func (p CommandPage) Commands(blocks []CodeBlock) (all []string) {
	definition := "" // Each command runs in a new shell, so those that call the page's function need its definition.
	for _, b := range blocks {
		if b.Page == p.Path && strings.HasPrefix(b.Code, etcdctlDefinition) {
			definition = b.Code
		}
		if b.Page != p.Path || b.Language != "sh" || !clusterCommandPattern.MatchString(b.Code) || strings.HasPrefix(b.Code, "ctl() {") || skippedCommandPattern.MatchString(b.Code) {
			continue
		}
		if p.Only != nil && !p.Only.MatchString(b.Code) {
			continue
		}
		code := optionalArgumentPattern.ReplaceAllString(b.Code, "")
		for _, placeholders := range []map[string]string{p.Placeholders, commonPlaceholders} {
			for placeholder, replacement := range placeholders {
				code = regexp.MustCompile(`\b`+placeholder+`\b`).ReplaceAllLiteralString(code, replacement)
			}
		}
		if strings.HasPrefix(code, "etcdctl ") {
			code = definition + code
		}
		all = append(all, code)
	}
	return all
}

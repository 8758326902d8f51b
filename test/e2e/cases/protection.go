package main

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// protection is how Rollcall watches the server web.
type protection struct {
	// page is the page or the file of the manual that has the Presence. The default is the reference.
	page string
	// changes are fields that replace those of its spec.servers, as YAML.
	changes string
	// derivedMode is the mode of a Presence that Rollcall derives from the Service. Without it, the case writes one.
	derivedMode v1alpha1.FailoverMode
	// isByLabel gives the Service the label for the mode Automatic. Neither side has another label of Rollcall.
	isByLabel bool
	// isLabelledFirst also has that label in the Service's manifest, so that it applies to the first pods.
	isLabelledFirst bool
	// isNone is true if Rollcall doesn't watch the pods when the case begins.
	isNone bool
	// isUnlabelled leaves the watched namespace without a label of Rollcall. Otherwise it has the mode Off.
	isUnlabelled bool
	// lacksHandover removes failover.handover from the changes.
	lacksHandover bool
}

// derivedSuffix ends the name of a Presence that Rollcall derives from a Service.
const derivedSuffix = ".derived"

var (
	noPresence, byLabel = protection{isNone: true}, protection{isByLabel: true}
	// unlabelled leaves the pods to the mode of the nodes.
	unlabelled = protection{isNone: true, isUnlabelled: true}
)

func presenceWith(changes ...string) protection {
	return protection{changes: "{" + strings.Join(changes, ", ") + "}"}
}

func (p protection) objectName() string {
	if p.derivedMode != "" || p.isByLabel {
		return "web" + derivedSuffix
	}
	return "web"
}

// protect creates the Presence, for the pods and the port of the case.
func protect(p protection) step {
	return func(ctx context.Context, s *side) error {
		if p.isNone || p.derivedMode != "" {
			return nil
		}
		if p.isByLabel {
			return labelService(ctx, s)
		}
		manifest, err := s.codeOnPage(cmp.Or(p.page, "docs/reference/presence.md"), "apiVersion: rollcall.dev/")
		if strings.HasSuffix(p.page, ".yaml") {
			var file []byte
			file, err = os.ReadFile(filepath.Join(s.root, p.page))
			manifest = string(file)
		}
		var object unstructured.Unstructured
		changes := map[string]any{"selector": map[string]any{"matchLabels": map[string]any{"app": "web"}}, "port": 8080}
		if err := errors.Join(err, yaml.Unmarshal([]byte(manifest), &object), yaml.Unmarshal([]byte(cmp.Or(p.changes, "{}")), &changes)); err != nil {
			return err
		}
		// Rollcall would keep such callers on their pod, and that pod in its Service. A case could then pass for that reason alone.
		if slices.ContainsFunc(s.spec.clients, clients.standsInForService) {
			changes["interchangeable"] = true
		}
		unstructured.RemoveNestedField(object.Object, "spec", "servers", "failover", "handover") // a case asks for that
		maps.Copy(object.Object["spec"].(map[string]any)["servers"].(map[string]any), changes)
		if changes["service"] != nil { // Rollcall takes these from the Service
			for _, field := range []string{"selector", "port", "probe"} {
				unstructured.RemoveNestedField(object.Object, "spec", "servers", field)
			}
		}
		if p.lacksHandover {
			unstructured.RemoveNestedField(object.Object, "spec", "servers", "failover", "handover")
		}
		if err := s.spec.deadlines.mergeInto(&object); err != nil {
			return err
		}
		object.SetName("web")
		object.SetNamespace(s.namespace)
		return s.api.Create(ctx, &object)
	}
}

// waitUntilInService waits until all pods of web get clients, and Rollcall has all evidence about them.
func waitUntilInService(ctx context.Context, s *side) error {
	if err := s.waitForEndpoints(ctx, s.spec.server, startLimit); err != nil || !s.isWatched() || s.spec.presence.isNone {
		return err
	}
	return s.waitUntilWatched(ctx)
}

func (s *side) waitUntilWatched(ctx context.Context) error {
	return s.waitUntilWatching(ctx, s.spec.server, client.ObjectKey{Namespace: s.namespace, Name: s.spec.presence.objectName()})
}

// waitUntilWatching waits until a Presence has all evidence about the pods of a server.
func (s *side) waitUntilWatching(ctx context.Context, sv server, presence client.ObjectKey) error {
	return await(ctx, "Rollcall to watch all pods", startLimit, func() error {
		var p v1alpha1.Presence
		if err := s.api.Get(ctx, presence, &p); err != nil {
			return err
		}
		isTrue := func(kind string) bool { return meta.IsStatusConditionTrue(p.Status.Conditions, kind) }
		isWatched := isTrue(v1alpha1.ConditionReady) && isTrue(v1alpha1.ConditionKernelAsked) && int(p.Status.Counts.Alive) == sv.podCount()
		if s.spec.presence.isByLabel { // the Presence has only advised before
			isWatched = isWatched && isTrue(v1alpha1.ConditionClientsFollow)
		}
		return unless(isWatched, "the Presence has the reason %q, and %d pods are alive: %+v", p.Status.Reason, p.Status.Counts.Alive, p.Status.NotAlive)
	})
}

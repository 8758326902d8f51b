package probelists

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// ownerName is the name of the chart's ConfigMap that owns the lists. Kubernetes deletes them together with it.
const ownerName = "rollcall-installation"

// digest identifies the pods and the owner of a list. It is zero for a list that doesn't exist.
type digest [sha256.Size]byte

func digestOf(c *corev1.ConfigMap) digest {
	var owner types.UID
	for _, ref := range c.OwnerReferences {
		if ref.Name == ownerName {
			owner = ref.UID
		}
	}
	return sha256.Sum256([]byte(string(owner) + "\n" + c.Data[pods.ProbeListKey]))
}

// storedLists reads and writes the lists in the API server.
type storedLists struct {
	configMaps corev1client.ConfigMapInterface
	informer   cache.SharedIndexInformer
	hasSynced  cache.InformerSynced
	owner      types.UID // empty if the installation has no owner, because it wasn't made from the chart

	mu      sync.Mutex
	digests map[string]digest // by name, as the watch last reported them
	changed map[string]bool   // the lists that have changed since the last call of takeChanged
}

// newStoredLists returns storedLists that call onChange, which must not block, when a list has changed.
func newStoredLists(api kubernetes.Interface, namespace string, onChange func()) (*storedLists, error) {
	s := &storedLists{configMaps: api.CoreV1().ConfigMaps(namespace), digests: map[string]digest{}, changed: map[string]bool{}}
	s.informer = coreinformers.NewFilteredConfigMapInformer(api, namespace, 0, nil, func(o *metav1.ListOptions) {
		o.LabelSelector = pods.ProbeListLabel + "=true"
	})
	record := func(o any, exists bool) {
		name, err := cache.DeletionHandlingObjectToName(o)
		if err != nil {
			return // this can't happen: each object has a name
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.digests, name.Name)
		if c, ok := o.(*corev1.ConfigMap); ok && exists {
			s.digests[name.Name] = digest(c.BinaryData[digestKey])
		}
		s.changed[name.Name] = true
		onChange()
	}
	registration, err := s.informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { record(o, true) }, UpdateFunc: func(_, o any) { record(o, true) }, DeleteFunc: func(o any) { record(o, false) },
	})
	if err := errors.Join(err, s.informer.SetTransform(keepOnlyDigest)); err != nil {
		return nil, fmt.Errorf("watching the agents' lists: %w", err)
	}
	s.hasSynced = registration.HasSynced
	return s, nil
}

// digestKey holds the digest in a cached ConfigMap. It is no valid key, so no stored ConfigMap has it.
const digestKey = "(digest)"

// keepOnlyDigest is the cache transform for lists. The controller only compares them, and they may be large.
func keepOnlyDigest(o any) (any, error) {
	c, ok := o.(*corev1.ConfigMap)
	if !ok || c.BinaryData[digestKey] != nil { // an informer may transform an object twice
		return o, nil
	}
	d := digestOf(c)
	return &corev1.ConfigMap{
		Namespace: c.Namespace, Name: c.Name, ResourceVersion: c.ResourceVersion,
		BinaryData: map[string][]byte{digestKey: d[:]},
	}, nil
}

// watch follows the lists until ctx ends.
func (s *storedLists) watch(ctx context.Context) { s.informer.RunWithContext(ctx) }

// takeChanged returns the names of the lists that have changed since its last call.
func (s *storedLists) takeChanged() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	names := slices.Collect(maps.Keys(s.changed))
	clear(s.changed)
	return names
}

// digestOf returns the digest of a stored list.
func (s *storedLists) digestOf(name string) digest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.digests[name]
}

// refreshOwner reads the owner of the lists, and reports whether it has changed. It fails if the owner is gone,
// because Rollcall is then being uninstalled.
func (s *storedLists) refreshOwner(ctx context.Context) (hasChanged bool, err error) {
	c, err := s.configMaps.Get(ctx, ownerName, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err) && s.owner == "":
		return false, nil
	case err != nil:
		return false, fmt.Errorf("reading ConfigMap %s: %w", ownerName, err)
	case c.DeletionTimestamp != nil:
		return false, fmt.Errorf("the ConfigMap %s is being deleted", ownerName)
	}
	hasChanged, s.owner = s.owner != c.UID, c.UID
	return hasChanged, nil
}

// configMap returns the object for an encoded list.
func (s *storedLists) configMap(name, data string) *corev1.ConfigMap {
	c := &corev1.ConfigMap{
		Name: name, Labels: map[string]string{pods.ProbeListLabel: "true"},
		Data: map[string]string{pods.ProbeListKey: data},
	}
	if s.owner != "" {
		c.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "ConfigMap", Name: ownerName, UID: s.owner}}
	}
	return c
}

// write stores an encoded list. If data is empty, it deletes the list.
func (s *storedLists) write(ctx context.Context, name, data string) error {
	if data == "" {
		return s.delete(ctx, name)
	}
	c := s.configMap(name, data)
	if s.digestOf(name) == (digest{}) {
		// The list may exist although the watch doesn't show it, for example without its label.
		if _, err := s.configMaps.Create(ctx, c, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
			return err
		}
	}
	// The update has no resourceVersion, because the controller's list must overwrite any other change of the
	// ConfigMap.
	_, err := s.configMaps.Update(ctx, c, metav1.UpdateOptions{})
	if apierrors.HasStatusCause(err, metav1.CauseTypeForbidden) { // the ConfigMap was made immutable
		return errors.Join(err, s.delete(ctx, name))
	}
	return err
}

func (s *storedLists) delete(ctx context.Context, name string) error {
	return client.IgnoreNotFound(s.configMaps.Delete(ctx, name, metav1.DeleteOptions{}))
}

package pods

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
)

// This file defines how the controller tells each agent which pods to probe. Agents can't find these
// pods themselves: a watch of all pods, or one for each Presence, from every node would overload the API server.
//
// The list of a node is a ConfigMap in the installation's namespace. It has the name that ProbeListName returns, and the
// label ProbeListLabel. A node without a ConfigMap has an empty list. The format is internal, and users must not rely on
// it. The key ProbeListKey holds a JSON array of ProbeTarget, sorted by namespace and name:
//
//	[{"namespace":"shop","name":"web-0","uid":"…","presence":"web","node":"n1","ip":"10.0.0.7",
//	  "ports":{"http":8080},"observerIndex":1,"observerCount":3}]
//
// Agents and controllers of different releases run together, so readers ignore unknown fields and keys. A
// change that older agents can't ignore needs a new key, which the controller writes in addition.
//
// A list holds no settings of a probe, because they can contain passwords. Agents read them from the Presence.
// It holds no pods of the installation's own namespace either. Agents watch those themselves, so that they find
// the heartbeat servers without a controller.

const (
	// ProbeListLabel marks the ConfigMaps that are lists. Its value is "true".
	ProbeListLabel = "rollcall.dev/probe-list"
	// ProbeListKey is the key of version 1 of the format.
	ProbeListKey = "pods.v1.json"
	// MaxProbeListBytes limits an encoded list. The API server refuses a ConfigMap with more than 1 MiB of data.
	MaxProbeListBytes = 1000 << 10

	// probeListPrefix begins the name of each list. The chart's admission policy depends on it.
	probeListPrefix = "rollcall-probes"
)

// ProbeTarget is a running pod that an agent probes.
type ProbeTarget struct {
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid"`
	// Presence is the name of the pod's Presence, in the same namespace.
	Presence string `json:"presence"`
	Node     string `json:"node,omitempty"`
	IP       string `json:"ip"`
	// Ports are the container ports that have a name.
	Ports map[string]int32 `json:"ports,omitempty"`
	// ObserverIndex is the agent's zero-based position among the ObserverCount agents that probe the pod.
	ObserverIndex int `json:"observerIndex"`
	ObserverCount int `json:"observerCount"`
}

// ProbeTargetOf returns the entry for a pod of a Presence, without observers. It returns false if the pod can't be
// reached.
func ProbeTargetOf(p *corev1.Pod, presence string) (ProbeTarget, bool) {
	entry := ProbeTarget{Namespace: p.Namespace, Name: p.Name, UID: p.UID, Presence: presence, Node: p.Spec.NodeName, IP: p.Status.PodIP}
	// Sidecars are init containers that keep running. If two ports have the same name, the first one counts.
	for _, containers := range [][]corev1.Container{p.Spec.Containers, p.Spec.InitContainers} {
		for i := range containers {
			for _, port := range containers[i].Ports {
				if port.Name == "" || entry.Ports[port.Name] != 0 {
					continue
				}
				if entry.Ports == nil {
					entry.Ports = map[string]int32{}
				}
				entry.Ports[port.Name] = port.ContainerPort
			}
		}
	}
	return entry, p.Status.Phase == corev1.PodRunning && entry.IP != ""
}

// NamespacedName returns "namespace/pod".
func (p *ProbeTarget) NamespacedName() string { return p.Namespace + "/" + p.Name }

// Address returns "ip:port" for the number or the name of a port. It returns false if the pod has no such port.
func (p *ProbeTarget) Address(port intstr.IntOrString) (string, bool) {
	number := port.IntVal
	if port.Type == intstr.String {
		number = p.Ports[port.StrVal]
	}
	ip, err := netip.ParseAddr(p.IP)
	if err != nil || number < 1 || number > 65535 {
		return "", false
	}
	return netip.AddrPortFrom(ip, uint16(number)).String(), true
}

// ProbeListName returns the name of the ConfigMap with the list of a node. If the node's name is too long for that, a
// hash replaces it.
func ProbeListName(node string) string {
	if name := probeListPrefix + "." + node; len(name) <= validation.DNS1123SubdomainMaxLength {
		return name
	}
	hash := sha256.Sum256([]byte(node))
	return probeListPrefix + "-" + hex.EncodeToString(hash[:16])
}

// EncodeProbeList returns the value of ProbeListKey. It leaves out the last pods if they don't fit into
// MaxProbeListBytes, and returns their number.
func EncodeProbeList(pods []ProbeTarget) (data string, omitted int) {
	var b strings.Builder
	b.WriteString("[")
	for i := range pods {
		entry, _ := json.Marshal(&pods[i]) // this can't fail: a ProbeTarget only has strings and numbers
		if b.Len()+len(entry)+len(",\n]") > MaxProbeListBytes {
			omitted = len(pods) - i
			break
		}
		if i > 0 {
			b.WriteString(",\n")
		}
		b.Write(entry)
	}
	b.WriteString("]")
	return b.String(), omitted
}

// DecodeProbeList returns the pods in the data of a ConfigMap.
func DecodeProbeList(data map[string]string) ([]ProbeTarget, error) {
	text, ok := data[ProbeListKey]
	if !ok {
		return nil, errors.New("the key " + ProbeListKey + " is missing")
	}
	var pods []ProbeTarget
	if err := json.Unmarshal([]byte(text), &pods); err != nil {
		return nil, fmt.Errorf("%s: %w", ProbeListKey, err)
	}
	for i := range pods {
		p := &pods[i]
		if _, err := netip.ParseAddr(p.IP); err != nil || p.Name == "" || p.UID == "" || p.ObserverIndex < 0 || p.ObserverIndex >= p.ObserverCount {
			return nil, fmt.Errorf("%s: the entry for pod %s is invalid", ProbeListKey, p.NamespacedName())
		}
	}
	return pods, nil
}

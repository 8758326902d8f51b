package v1alpha1

import (
	"cmp"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

const (
	// DerivedLabel is "true" on the Presences that Rollcall creates for Services.
	DerivedLabel = "rollcall.dev/derived"
	// DerivedSettingsAnnotation has the installation's settings that Rollcall has given to a derived Presence, as JSON.
	// With it, Rollcall can remove them again, and keep the fields that a user has added.
	DerivedSettingsAnnotation = "rollcall.dev/derived-settings"
	// ModeLabel on a Service or its namespace sets the mode of the Service's derived Presence: Automatic or
	// Advise. With Off, the Service gets no Presence. The label of the Service wins over that of its namespace.
	// Advise or Off on any Service of a pod holds for that pod, also when its node fails.
	ModeLabel = "rollcall.dev/mode"
	// ServiceLabel on a Failover names the Service of its Presence, if that has servers.service.
	ServiceLabel = "rollcall.dev/service"
	// MaxServerPresences is the maximum number of Presences of servers in one installation.
	MaxServerPresences = 1000
)

// ServiceSettings are the settings that Rollcall takes from a Service and the readiness probe of its pods.
type ServiceSettings struct {
	// The Service that the settings come from.
	// +kubebuilder:validation:MaxLength=63
	Service string `json:"service"`
	// The Service's selector. Absent: Rollcall can't use the Service.
	// +optional
	Selector map[string]string `json:"selector,omitempty"`
	// The container port that clients use.
	// +kubebuilder:validation:XIntOrString
	// +optional
	Port intstr.IntOrString `json:"port,omitempty,omitzero"`
	// The pods' readiness probe, or probe.kernel if agents can't send it.
	// +optional
	Probe ProbeSpec `json:"probe,omitempty,omitzero"`
	// The timeout of the readiness probe. It replaces a shorter servers.overload.answerTime.
	// +optional
	Timeout metav1.Duration `json:"timeout,omitempty,omitzero"`
	// Whether new pods get Rollcall's preStop hook while the Service has the mode Automatic by a label: Eligible, or why
	// they don't. Absent: the installation adds no hooks, or the Service has no pods.
	// +kubebuilder:validation:MaxLength=63
	// +optional
	PreStop PreStopEligibility `json:"preStop,omitempty"`
	// Another Service of these pods that has the mode Advise or Off in its label. While it is set, the Presence only
	// advises.
	// +kubebuilder:validation:MaxLength=63
	// +optional
	OverruledBy string `json:"overruledBy,omitempty"`
	// The settings that the Presence takes from the Service's label, because it doesn't set them itself. They have the form
	// of spec.servers. Absent: the label doesn't give the Service the mode Automatic, or the Presence is derived.
	// +optional
	LabelSettings *runtime.RawExtension `json:"labelSettings,omitempty"`
	// Why Rollcall can't use the Service, or the readiness probe.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	Message string `json:"message,omitempty"`
}

// IsDerived reports whether Rollcall has created the Presence for a Service.
func (p *Presence) IsDerived() bool { return p.Labels[DerivedLabel] == "true" }

// ComparePrecedence orders Presences by their claim to a pod that several of them select. Users' Presences
// come before derived ones, and older ones before newer ones.
func ComparePrecedence(a, b *Presence) int {
	if a.IsDerived() != b.IsDerived() {
		if a.IsDerived() {
			return 1
		}
		return -1
	}
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

// ServiceProblem says why a Presence with servers.service selects no pods. It returns "" if Rollcall can use
// the Service, and for all other Presences.
func (p *Presence) ServiceProblem() string {
	if p.Spec.Servers == nil || p.Spec.Servers.Service == "" {
		return ""
	}
	switch from := p.Status.FromService; {
	case from == nil || from.Service != p.Spec.Servers.Service:
		return "Rollcall hasn't read the Service " + p.Spec.Servers.Service + " yet."
	case len(from.Selector) == 0:
		return cmp.Or(from.Message, "The Service "+from.Service+" has no selector.")
	}
	return ""
}

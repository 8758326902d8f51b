package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// Installation is one installation of Rollcall. A cluster can have several, each in its own
// namespace. Each Presence belongs to one of them, which the label InstallationLabel names. Other
// installations ignore it.
//
// +kubebuilder:object:generate=false
type Installation struct {
	// Namespace where Rollcall is installed. It is also the installation's name.
	Namespace string
	// LabelledOnly is false for the cluster's default installation, which also owns the objects
	// without a label.
	LabelledOnly bool
}

// InstallationOf returns the value of an object's InstallationLabel, or "" if the object doesn't have that
// label.
func InstallationOf(o metav1.Object) string { return o.GetLabels()[InstallationLabel] }

// Owns reports whether an object belongs to this installation.
func (i Installation) Owns(o metav1.Object) bool { return i.OwnsName(InstallationOf(o)) }

// OwnsName reports whether an object with this value of InstallationLabel belongs to this
// installation. "" means that the object has no such label.
func (i Installation) OwnsName(name string) bool {
	if name == "" {
		return !i.LabelledOnly
	}
	return name == i.Namespace
}

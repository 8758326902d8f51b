package v1alpha1

// Protection says what the clients of a Service get if a pod hangs, and in a rollout. Its texts are for people, and
// may change with any release.
type Protection struct {
	// One line that says what holds in a hang and in a rollout, why, and which step would improve that most.
	// +kubebuilder:validation:MaxLength=2048
	Message string `json:"message"`
	// What clients get if a pod hangs, in a few words. In the mode Advise, it shows what they would get with Automatic.
	// +kubebuilder:validation:MaxLength=64
	Hang string `json:"hang"`
	// What clients get in a rollout, in a few words. In the mode Advise, it shows what they would get with Automatic.
	// +kubebuilder:validation:MaxLength=64
	Rollout string `json:"rollout"`
	// The step that would improve this most, in a few words. Absent: Rollcall knows of none.
	// +kubebuilder:validation:MaxLength=64
	// +optional
	NextStep string `json:"nextStep,omitempty"`
	// How to take that step.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	Instructions string `json:"instructions,omitempty"`
	// What is missing for all this to hold, such as the label rollcall.dev/mode=Automatic. Absent: it holds now.
	// +kubebuilder:validation:MaxLength=256
	// +optional
	OnlyWith string `json:"onlyWith,omitempty"`
	// True if this counts on a handover.
	// +optional
	HandsOver bool `json:"handsOver,omitempty"`
}

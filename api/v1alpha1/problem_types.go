package v1alpha1

// Problem is something that a user can fix. The message of its condition is its cause, followed by its fix.
type Problem struct {
	// The type of the condition that reports the problem.
	// +kubebuilder:validation:MaxLength=64
	Condition string `json:"condition"`
	// The reason of the problem, which is usually that of the condition. The message of Frozen can also report a
	// problem with a reason of its own, such as OnlyServer.
	// +kubebuilder:validation:MaxLength=64
	Reason string `json:"reason"`
	// What is wrong, and what follows from it.
	// +kubebuilder:validation:MaxLength=1024
	Cause string `json:"cause"`
	// What you can do about it. It may end in a command.
	// +kubebuilder:validation:MaxLength=1024
	Fix string `json:"fix"`
}

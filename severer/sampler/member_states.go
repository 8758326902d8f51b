package sampler

// These are values of v1alpha1.MemberStatus.State. Package verdict defines them too, but the severer must not
// depend on the controller.
const (
	stateUnknown    = "Unknown"
	stateSuspect    = "Suspect"
	stateOverloaded = "Overloaded"
)

package v1alpha1

const (
	// PreStopAnnotation with the value Off on a pod template keeps Rollcall from adding a preStop hook to its pods.
	PreStopAnnotation = "rollcall.dev/prestop"
	// PreStopAddedAnnotation on a pod has the delay that Rollcall has added, and the containers that got it, such as
	// "5s: app,proxy". The pod's grace period is longer by the same time.
	PreStopAddedAnnotation = "rollcall.dev/prestop-added"
	// PreStopSkippedAnnotation on a pod of a labelled Service has the PreStopEligibility that kept the hook from it.
	PreStopSkippedAnnotation = "rollcall.dev/prestop-skipped"
)

// PreStopEligibility says whether a pod gets Rollcall's preStop hook if its Service is labelled, or why it doesn't.
type PreStopEligibility string

const (
	// PreStopEligible means that the pod gets the hook.
	PreStopEligible PreStopEligibility = "Eligible"
	// PreStopOwnHook means that the pod has preStop hooks of its own, in all containers that declare a port.
	PreStopOwnHook PreStopEligibility = "OwnHook"
	// PreStopPartialHook means that a container or sidecar has a preStop hook of its own, but a container that declares a
	// port has none.
	PreStopPartialHook PreStopEligibility = "PartialHook"
	// PreStopOwnStopSignal means that a container or sidecar has a stopSignal.
	PreStopOwnStopSignal PreStopEligibility = "OwnStopSignal"
	// PreStopOwnGracePeriod means that the pod's grace period isn't the default of 30 s, or that a probe has its own.
	PreStopOwnGracePeriod PreStopEligibility = "OwnGracePeriod"
	// PreStopOptedOut means that the pod opts out, usually with PreStopAnnotation.
	PreStopOptedOut PreStopEligibility = "OptedOut"
	// PreStopAllAtOnce means that a rollout of the Deployment may end all its pods at once, because of the strategy
	// Recreate or of maxUnavailable.
	PreStopAllAtOnce PreStopEligibility = "AllAtOnce"
	// PreStopOnlyPod means that the workload has one pod, whose replacement may have to wait for its end. The workload
	// is a StatefulSet, or the pod has a PersistentVolumeClaim or a port of its node.
	PreStopOnlyPod PreStopEligibility = "OnlyPod"
	// PreStopOwnVolume means that the pod belongs to a StatefulSet, and has a PersistentVolumeClaim. It may be a primary,
	// whose peers take over only after its SIGTERM.
	PreStopOwnVolume PreStopEligibility = "OwnVolume"
	// PreStopStatefulSet means that the pod belongs to any other StatefulSet. A StatefulSet doesn't report that its pods
	// are refused, so Rollcall couldn't leave the hook out after a refusal.
	PreStopStatefulSet PreStopEligibility = "StatefulSet"
	// PreStopRefused means that the cluster has refused a pod of the same ReplicaSet, possibly because of the hook, or that
	// another admission has undone the hook.
	PreStopRefused PreStopEligibility = "Refused"
	// PreStopUnknownWorkload means that the pod belongs to no Deployment or StatefulSet that Rollcall has found.
	PreStopUnknownWorkload PreStopEligibility = "UnknownWorkload"
)

package problem

import "github.com/rollcall-dev/rollcall/api/v1alpha1"

// entry is what holds for a reason in every case.
type entry struct {
	// cause is set only for reasons that a status can have without a message.
	cause string
	fix   string
	// isOfInstallation is true if a Presence reports the reason, but the fix concerns Rollcall's installation.
	isOfInstallation bool
}

const (
	listPods   = "kubectl get pods -A -o wide -l app.kubernetes.io/name=rollcall"
	listAgents = listPods + ",app.kubernetes.io/component=agent"

	dockerNamespaces    = "Docker keeps its network namespaces in /var/run/docker/netns."
	useKernelThatCloses = "Use nodes whose kernel has CONFIG_INET_DIAG_DESTROY, or set the Helm value agent.sever.handover=true."
)

// table has each reason that a user can do something about. api/v1alpha1/reasons.go says what they mean.
var table = map[string]entry{
	// The condition Accepted.
	v1alpha1.ReasonForeign:          {fix: "Create the Presence in Rollcall's namespace."},
	v1alpha1.ReasonConflict:         {fix: "Change one of the selectors."},
	v1alpha1.ReasonInvalidSelector:  {fix: "Correct the selector."},
	v1alpha1.ReasonServiceUnusable:  {fix: "Name a Service with a selector and a TCP port in servers.service, or set servers.selector and servers.port instead."},
	v1alpha1.ReasonTooManyPresences: {fix: "Delete other Presences, or give this one to a second installation."},

	// The condition Ready.
	v1alpha1.ReasonWarmingUp:  {isOfInstallation: true, fix: "If this lasts, check that the controller doesn't restart, and that it reaches etcd."},
	v1alpha1.ReasonStoreAway:  {isOfInstallation: true, fix: "If this lasts, look at the pods of etcd: " + listPods},
	v1alpha1.ReasonNotRunning: {isOfInstallation: true, fix: "Install Rollcall again, or delete the Presence."},

	// The condition Healthy.
	v1alpha1.ReasonNoMembers:        {fix: "Compare the selector with the labels of the nodes or pods."},
	v1alpha1.ReasonOverloaded:       {fix: "Run kubectl presence why for the evidence."},
	v1alpha1.ReasonSuspect:          {fix: "Run kubectl presence why for the evidence."},
	v1alpha1.ReasonSlowAnswers:      {fix: "Run kubectl presence top to compare the pods. Check the pod's CPU limit and its node."},
	v1alpha1.ReasonRequestsFail:     {fix: "Run kubectl presence top -o wide to compare the pods, and read the pod's log."},
	v1alpha1.ReasonBadRevision:      {fix: "Read the log of a new pod, and roll the release back."},
	v1alpha1.ReasonWaitsForCallee:   {fix: "Run kubectl presence why in the namespace to find the cause."},
	v1alpha1.ReasonStuckConnections: {fix: "Find out why the process hangs. If this lasts, restart the pod."},
	v1alpha1.ReasonAgentDown:        {fix: "Look at the agent's pod: " + listAgents},
	v1alpha1.ReasonIsolated:         {fix: "Open port 7946 between the nodes, for UDP and TCP."},
	v1alpha1.ReasonSilent:           {fix: "Check the pod network on the node."},
	v1alpha1.ReasonUnreadyWithClients: {
		fix: "To move these clients, set servers.followEndpoints and the mode Automatic. Add servers.failover.handover for HTTP and gRPC, " +
			"or servers.followEndpoints.closeAfter for other connections.",
	},

	// The condition Spread.
	v1alpha1.ReasonNodeAtRisk:  {fix: "If this lasts, add or uncordon a node."},
	v1alpha1.ReasonTooFewNodes: {fix: "Add a node, or set the modes of the Presence to Advise."},

	// The condition Frozen.
	v1alpha1.ReasonTooManyLost:   {fix: "Look for a common cause, such as a zone, a switch or a rollout."},
	v1alpha1.ReasonTooFewHealthy: {fix: "Look for overload, or for something that all pods need."},
	v1alpha1.ReasonPaused:        {fix: "Run rollcall resume in a controller pod, or remove the annotation rollcall.dev/paused."},
	v1alpha1.ReasonNoHeadroom:    {fix: "Add pods. If their load is the limit, you can also raise servers.failover.maxLoad."},
	v1alpha1.ReasonSharedPeer:    {fix: "Check the dependency that the pod waits for."},

	// The conditions Calibrating and FewObservers.
	v1alpha1.ReasonAnswerTimeTooShort: {fix: "Set a longer servers.overload.answerTime."},
	v1alpha1.ReasonFewNodes:           {isOfInstallation: true, fix: "Check that an agent runs on every node: " + listAgents},
	v1alpha1.ReasonOneSource:          {isOfInstallation: true, fix: "Run the severer (Helm value agent.sever.enabled=true), or agents on more nodes. If the severer is on, look at the condition KernelAsked."},

	// The condition KernelAsked.
	v1alpha1.ReasonErrorsIgnored: {fix: "Set servers.failover.onErrors to take such a pod out of service."},
	v1alpha1.ReasonNoSeverer:     {isOfInstallation: true, fix: "Run the severer on all nodes (Helm value agent.sever.enabled=true)."},
	v1alpha1.ReasonKernelBlind: {
		fix: "If the severer finds no network namespace, set the Helm value agent.sever.networkNamespaces. " + dockerNamespaces +
			" If the kernel can't list sockets, use nodes whose kernel has CONFIG_INET_TCP_DIAG.",
	},
	v1alpha1.ReasonUnmovableConnections: {fix: "Wait until the clients have reconnected, or restart them or the pods at a quiet time."},
	v1alpha1.ReasonOriginsUnknown: {isOfInstallation: true, fix: "Check that each node runs a severer, and that the severers reach each other on TCP port 8081. " +
		"They must also reach the controllers on port 8090 (8080 in the full profile). Or, if the pods hold no sessions or shards, set servers.interchangeable=true in the Presence."},
	v1alpha1.ReasonCannotClose: {isOfInstallation: true, fix: useKernelThatCloses + " If SELinux denies it, set agent.sever.seLinuxType=spc_t."},

	// The condition ClientsFollow.
	v1alpha1.ReasonCannotFollow:  {fix: "Set servers.failover.handover to HTTP, or set servers.followEndpoints.closeAfter."},
	v1alpha1.ReasonExitsTooEarly: {fix: "Give the container a preStop hook that sleeps for 5 s, and a grace period that is longer."},

	// The condition Diverted.
	v1alpha1.ReasonNotFollowing:            {fix: "Change the Service, or choose another way to take pods out of service, in servers.failover.divert."},
	v1alpha1.ReasonNoAdmission:             {isOfInstallation: true, fix: "Set the Helm value endpointSlices.admission=auto."},
	v1alpha1.ReasonNoService:               {fix: "Let clients connect through a Service."},
	v1alpha1.ReasonNoPort:                  {fix: "Set servers.port to the port's name or number."},
	v1alpha1.ReasonNotLabelled:             {fix: "Run kubectl presence adopt for the Service."},
	v1alpha1.ReasonNotGated:                {fix: "Restart the pods. Before Kubernetes 1.36, first add the gate to their template."},
	v1alpha1.ReasonMayNotSetGates:          {isOfInstallation: true, fix: "Set the Helm value controller.readinessGates=true."},
	v1alpha1.ReasonNotAsked:                {fix: "Remove servers.failover.divert."},
	v1alpha1.ReasonNoEndpoints:             {fix: "Run kubectl presence adopt for the Service."},
	v1alpha1.ReasonLabelInSelector:         {fix: "Remove the label from spec.selector, or set servers.failover.divert to ReadinessGate."},
	v1alpha1.ReasonHeadlessService:         {fix: "Run kubectl presence adopt for that Service."},
	v1alpha1.ReasonOtherPortNotDiverted:    {fix: "Run kubectl presence adopt for that Service."},
	v1alpha1.ReasonLoadBalancerNotDiverted: {fix: "Set servers.failover.divert to EndpointSlice or Label."},

	// The condition ProbeAccepted.
	v1alpha1.ReasonProbeRefused:    {fix: "Correct servers.probe."},
	v1alpha1.ReasonProbeBlocked:    {fix: "Apply the policy that kubectl presence network-policy prints."},
	v1alpha1.ReasonProgressUnknown: {fix: "Correct servers.probe.progress."},
	v1alpha1.ReasonKernelOnly:      {fix: "Set servers.probe to notice more hangs."},

	// The condition Balanced.
	v1alpha1.ReasonRebalanceAdvised:   {fix: "To allow this, set servers.rebalance.mode to Automatic."},
	v1alpha1.ReasonClientsReturn:      {fix: "Look for affinity in a proxy or in the clients."},
	v1alpha1.ReasonSessionAffinity:    {fix: "Remove sessionAffinity, trafficDistribution and topology-mode from the Service, and turn off sticky sessions in its ingress. Or remove servers.rebalance."},
	v1alpha1.ReasonConnectionsUnknown: {fix: "Look at the condition KernelAsked, which has the cause and the fix."},

	// The condition Processing of a Failover.
	v1alpha1.ReasonUndone: {fix: "Add pods to take the load, before you repair or delete the faulty pod."},

	// The condition Severing of a Failover.
	v1alpha1.ReasonHostNetwork:  {fix: "Remove hostNetwork from the pod, or set servers.failover.sever.mode to Off."},
	v1alpha1.ReasonNoSuchPort:   {fix: "Correct servers.port."},
	v1alpha1.ReasonNoNamespace:  {fix: "Set the Helm value agent.sever.networkNamespaces to the directory in which your container runtime keeps network namespaces. " + dockerNamespaces},
	v1alpha1.ReasonNotPermitted: {fix: "Allow privileged pods, and check AppArmor and the Helm value agent.sever.seLinuxType."},
	v1alpha1.ReasonNotSupported: {fix: useKernelThatCloses + " Until then, restart a pod that hangs."},

	// Reasons that belong to no condition.
	v1alpha1.ReasonModeAdvise: {
		cause: "The mode is Advise.",
		fix:   "To have Rollcall act, set the mode to Automatic.",
	},
	v1alpha1.ReasonModeOff: {
		cause: "The mode is Off.",
		fix:   "To have Rollcall say what it would do, set the mode to Advise.",
	},
	v1alpha1.ReasonObserveOnly: {
		isOfInstallation: true,
		cause:            "Rollcall is installed to observe only.",
		fix:              "To let it act, set the Helm value observeOnly=false.",
	},
	v1alpha1.ReasonMayNotTaint: {
		isOfInstallation: true,
		cause:            "The controller isn't allowed to patch nodes, so it can't taint dead ones.",
		fix:              "Set the Helm value controller.taintNodes=true.",
	},
	v1alpha1.ReasonMayNotEvict: {
		isOfInstallation: true,
		cause:            "The controller isn't allowed to evict pods, so it can't restart hung ones.",
		fix:              "Set the Helm value controller.evictServers=true.",
	},
	v1alpha1.ReasonOnlyServer: {
		cause: "No other pod could take the clients of a hung pod.",
		fix:   "Add a replica to each of its Services, or set servers.failover.restart.",
	},
	v1alpha1.ReasonNotRestartable: {
		cause: "Only a restart could help, but no workload would replace the pod, or a disruption budget forbids its eviction.",
		fix:   "Run the pod in a Deployment or a StatefulSet whose budget allows its eviction, or use a liveness probe.",
	},
	v1alpha1.ReasonRestartsUsedUp: {
		cause: "Only a restart could help, but Rollcall has used up its restarts for this hour.",
		fix:   "Find out why the pods hang, or raise servers.failover.restart.maxPerHour.",
	},
	v1alpha1.ReasonRestartDue: {fix: "Find out why the pod hangs."},
}

var fixByHangCause = map[v1alpha1.CauseReason]string{
	v1alpha1.CauseBurnsCPU:     "Take a CPU profile to find the loop, and then restart the pod.",
	v1alpha1.CauseThrottled:    "Raise its CPU limit, or add pods.",
	v1alpha1.CauseMemoryLimit:  "Raise its memory limit, or look for a leak.",
	v1alpha1.CauseIdle:         "Take a thread dump to see where it stands, and then restart the pod.",
	v1alpha1.CauseWaitsForPeer: "Check that server, and the network to it.",
	v1alpha1.CauseUnknown:      "Look at the pod's logs. If this lasts, restart the pod.",
}

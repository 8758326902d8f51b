// Package services simulates an ordinary Service and its clients twice: with Rollcall, and as a twin without
// it. Compare then says whether the clients were better or worse off. The same World always gives the same
// Result.
//
// A random world has the label rollcall.dev/mode=Automatic, and Rollcall has the values in
// charts/rollcall/recommended.yaml. The package reads that file, so it runs only inside the repository. A World can also
// have a plain Presence.
//
// This code is real, and runs in simulated time:
//
//   - The controller's core (decision/core), and the admission that marks endpoints (controllers/webhook).
//   - The planner that derives the Presence and its probe from the Service (decision/derivation).
//   - The sampler (severer/sampler) with policy, hungprocess, hangcause and podconns: what it reads from
//     the API, when it scans, and what it reports.
//   - The severer (severer/sever): its checks of the pod and the Service, and which connections it closes when.
//     That includes its followers, which move the clients of a pod that Kubernetes has taken out of the Service.
//   - The agents' prober (agent/prober) with Evidence and Judge: when it probes, and its result.
//   - The collector that decides which changes are reported, and the defaults of the Presence's CRD.
//
// These are models:
//
//   - The pods: accept queue, TCP counters, processes, CPU time, and three kinds of application.
//   - The clients, the faults, and kube-proxy.
//   - The kubelet: its readiness and liveness probes, and restarts with their grace period and back-off. An application
//     shuts down gracefully if it can. A restart ends a fault, unless the pod is slow or the fault is its node's.
//   - The Kubernetes API, etcd, the controller's executor, and the delivery of reports and probe lists. They only
//     add a fixed delay, and never fail.
//   - An agent's probe, which is a modelled request and has no HTTP text.
//   - The eBPF program that counts requests, and the messages of sessions.
//   - Package handover: handovers, repeats, held and returned connections, socket filters, relays and GOAWAY. The limits are
//     the real ones, and the real severer decides when to use them. The model misses no packet, and takes a connection in no
//     time. It has no limit for returned connections, and doesn't call Order.Dial.
//
// These are left out: throttling by a CPU limit, applications that compete for a processor, packet loss, failed nodes,
// sidecars, TLS, concurrent calls on one Channel, sessions other than WebSockets, startup probes, evictions, and clients
// that repeat a failed request.
//
// The twin gets the same random draws: the same requests and routes, the same refusals of a limited tenant, and the
// same phases of the kubelet's probes. So every difference begins with something that Rollcall has done.
//
// Only the files rollcall*.go import Rollcall. The others know nothing of its policy, so a new policy can be
// compared with the old one on the same seeds.
package services

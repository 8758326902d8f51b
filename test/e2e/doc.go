// Package e2e contains the end-to-end tests. They install Rollcall's chart in a real cluster,
// connect clients, and make nodes, servers and networks fail. `make e2e` runs them. Without a
// cluster they are skipped. The tests write their results into bin/e2e.
//
// The lab is a program that starts a test cluster and can break its nodes. ROLLCALL_LAB names the
// program. With it, hack/e2e builds all images. For another cluster, set these variables to images
// that the nodes can pull:
//
//   - IMAGE: Rollcall. With kind, `kind load docker-image` is enough.
//   - SERVICE: an image with the program service/cmd as its entry point.
//   - MOSQUITTO: an image with mosquitto_sub and a shell. Default: eclipse-mosquitto:2.
//
// TestHarm, TestPauses, TestDeadNodes and TestStuck need the lab. Their pods run this machine's programs, such as Node,
// Java, nginx and PostgreSQL, through a hostPath volume. programs/build installs these, and builds the servers and clients.
//
// Flags, as in make e2e ARGS="-loss 20s":
//
//   - -loss: how long the network loses packets.
//   - -away: how long the API server is stopped.
//   - -apart: the time between two unrelated failures.
//   - -outage: how long a dependency of several pods is down.
//   - -busy: how long inference engines are slow.
//   - -rounds: how many times a node is powered off.
//   - -watch: how long TestDeadNodes watches the clients of a failed node.
//   - -set: more values for each installation, such as endpointSlices.admission=Webhook.
//   - -installed: use the release rollcall in rollcall-system, and leave it installed. It must have the
//     profile that the test would install. TestReadme can't use it.
//   - -keep: after a failure, don't uninstall anything.
//   - -docs: update the tables in docs/contributing/benchmarks.md.
//   - -bystander: how long to watch the healthy service at least.
//
// To break nodes and networks of another cluster, write a script with the commands of the lab,
// and set ROLLCALL_LAB to it. With ROLLCALL_LAB=none, these tests are skipped. The commands, with
// examples for kind:
//
//	on NODE COMMAND…    runs a command on a node: docker exec NODE COMMAND…
//	run COMMAND…        runs a command in the nodes' network, outside the nodes: exec COMMAND…
//	kill NODE           powers the node off: docker kill NODE
//	start NODE          powers the node on: docker start NODE
//	cut NODE            disconnects its network: docker network disconnect kind NODE
//	heal NODE           reconnects its network: docker network connect --ip ADDRESS kind NODE
//	split NODE          blocks traffic between the node and the other workers, but not the control
//	                    plane: drop their addresses and pod networks in iptables, on both sides
//	join                undoes every split
//	lose NODE PERCENT   drops this share of the packets to the node: iptables -m statistic
//	env                 prints export KUBECONFIG=…; next to this file, run/apiserver.pid must contain
//	                    the process ID of the API server, and nodes/NODE/init.pid that of a node's first process
//
// By default, Linux retries a connection to a failed server for 131 s. Therefore the tests set
// net.ipv4.tcp_syn_retries in the clients' pods. mosquitto_sub 2.0.11 can exit or hang if its
// connection is reset while it connects.
package e2e

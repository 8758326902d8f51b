// Package e2e tests the heartbeat servers and the commands of the docs in a real cluster. The tests install the
// full profile, connect clients, and make nodes, servers and networks fail. hack/e2e runs them, and they write their
// logs into bin/e2e. The cases of ordinary Services are in ./cases.
//
// On the lab (hack/lab), hack/e2e builds all images. For another cluster, set KUBECONFIG, and these variables to
// images that the nodes can pull:
//
//   - IMAGE: Rollcall. With kind, `kind load docker-image` is enough.
//   - SERVICE: an image with the program service/cmd as its entry point.
//   - CROWD: an image with the program test/crowd/cmd/crowd as its entry point.
//   - MOSQUITTO: an image with mosquitto_sub and a shell. Default: eclipse-mosquitto:2.
//
// Flags, as in hack/e2e test '^TestFaults$' -loss 20s:
//
//   - -quick: make only the main faults.
//   - -loss: how long the network loses packets.
//   - -away: how long the API server is stopped.
//   - -rounds: how many times TestPower powers a node off.
//   - -set: more values for each installation, such as endpointSlices.admission=Webhook.
//   - -installed: use the release rollcall in rollcall-system, and leave it installed.
//   - -keep: after a failure, don't uninstall anything.
//   - -publish: replace the tables in test/results.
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
// The fault with packet loss needs root, nsenter and tcpdump on this machine.
//
// By default, Linux retries a connection to a failed server for 131 s. Therefore the tests set
// net.ipv4.tcp_syn_retries in the clients' pods. mosquitto_sub 2.0.11 can exit or hang if its
// connection is reset while it connects.
package e2e

package chart

import (
	"strings"
	"testing"
)

func TestInvalidValuesAreRefused(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, values, want string }{
		{"a misspelt value", `server: {replica: 3}`, "additional properties 'replica' not allowed"},
		{"no server", `server: {replicas: 0}`, "at '/server/replicas': minimum: got 0, want 1"},
		{"no controller", `controller: {replicas: 0}`, "at '/controller/replicas': minimum: got 0, want 1"},
		{"a reader with a wildcard", `controller: {readers: ["team-*"]}`, "at '/controller/readers/0'"},
		{"an unknown mode for nodes", `controller: {nodeFailover: automatic}`, "at '/controller/nodeFailover': value must be one of 'Automatic'"},
		{"a misspelt setting", `controller: {derivedSettings: {failover: {onError: true}}}`, `controller.derivedSettings.failover has no setting "onError": use `},
		{"one port for all Services", `controller: {derivedSettings: {port: 80}}`, "use failover, followEndpoints, interchangeable, overload, rebalance"},
		{"one mode for all Services", `controller: {derivedSettings: {failover: {mode: Automatic}}}`, "the label rollcall.dev/mode"},
		{"a switch instead of a section", `controller: {derivedSettings: {followEndpoints: true}}`, "followEndpoints is true: it must be a map"},
		{"too long a deadline", `controller: {derivedSettings: {failover: {sever: {after: 6m}}}}`, `failover.sever.after is "6m": it must be a duration from 0s to 5m`},
		{"restarts without a deadline", `controller: {derivedSettings: {failover: {restart: {}}}}`, "failover.restart.after is missing"},
		{"restarts without the permission", `controller: {derivedSettings: {failover: {restart: {after: 1m}}}}`, "needs controller.evictServers=true"},
		{"a hook with a unit", `controller: {preStopSeconds: 5s}`, "at '/controller/preStopSeconds'"},
		{"an even number of members", `etcd: {members: 2}`, "at '/etcd/members': value must be one of 1, 3, 5"},
		{"an ephemeral etcd and endpoints of another", `etcd: {ephemeral: true, endpoints: ["https://etcd.example.com:2379"]}`, "give only one of the two"},
		{"an endpoint without a port", `etcd: {endpoints: ["https://etcd.example.com"]}`, `etcd.endpoints has "https://etcd.example.com": write https://host:port`},
		{"an endpoint without a scheme", `etcd: {endpoints: ["etcd.example.com:2379"]}`, "write https://host:port"},
		{"a client certificate without endpoints", `etcd: {tls: {secretName: etcd-client}}`, "give etcd.endpoints too"},
		{"a client certificate for an endpoint without TLS", `etcd: {endpoints: ["http://etcd:2379"], tls: {secretName: etcd-client}}`, "write etcd.endpoints with https://"},
		{"a quota that etcd does not support", `etcd: {quota: 9Gi, storage: {size: 20Gi}}`, "etcd supports at most 8Gi"},
		{"a volume as small as the quota", `etcd: {storage: {size: 8Gi}}`, "make it a fifth larger than the quota at least, or lower the quota"},
		{"an invalid size", `etcd: {quota: large}`, "at '/etcd/quota'"},
		{"load balancers without host names", `server: {perPod: {type: LoadBalancer}}`, "set server.perPod.host to a name for each server"},
		{"one host name for all load balancers", `server: {perPod: {type: LoadBalancer, host: mqtt.example.com}}`, "put $(POD_NAME) or $(POD_INDEX) in it"},
		{"one address for all servers", `server: {advertise: "mqtt.example.com:1883"}`, "it must lead to one of them"},
		{"an address without a port", `server: {advertise: "$(POD_NAME).example.com"}`, "at '/server/advertise'"},
		{"a first node port that doesn't end in 0", `server: {perPod: {type: NodePort, nodePortBase: 31885}}`, "it must end in 0"},
		{"more servers than node ports", `server: {replicas: 11, perPod: {type: NodePort}}`, "use LoadBalancer for more"},
		{"one node port for the Service and a server", `server: {service: {type: NodePort, nodePort: 31880}, perPod: {type: NodePort}}`, "gives to server 0: a node port leads to one Service"},
		{"a node port of a server for the load balancer", `server: {service: {type: LoadBalancer, nodePort: 31882}, perPod: {type: NodePort}}`, "gives to server 2"},
		{"a grace period too short to move clients", `server: {terminationGracePeriodSeconds: 3}`, "give it 5 at least, or 0"},
		{"gossip on the port for metrics and health", `agent: {gossip: {port: 8080}}`, "where an agent has its metrics and health"},
		{"a node port for a Service of type ClusterIP", `server: {service: {nodePort: 31880}}`, "needs server.service.type NodePort or LoadBalancer"},
		{"a flag with its dashes", `server: {extraFlags: {"--connect-rate": 5}}`, "write a flag's name without dashes"},
		{"an issuer without an audience", `access: {jwt: {issuer: "https://id.example.com", keys: "https://id.example.com/keys"}}`, "needs access.jwt.audience"},
		{"an issuer without keys", `access: {jwt: {issuer: idp, audience: rollcall}}`, "needs access.jwt.keys"},
		{"keys without an issuer", `access: {jwt: {keys: "https://id.example.com/keys"}}`, "do nothing without access.jwt.issuer"},
		{"load balancers without trusted networks", `server: {balanced: {enabled: true}}`, "needs server.balanced.trusted"},
		{"load balancers with the traffic policy Cluster", `server: {balanced: {enabled: true, trusted: [10.0.0.0/24], externalTrafficPolicy: Cluster}}`, "externalTrafficPolicy"},
		{"trusted networks without load balancers", `server: {balanced: {trusted: [10.0.0.0/24]}}`, "does nothing without server.balanced.enabled"},
		{"preserved client addresses without load balancers", `server: {balanced: {preservesClientAddress: true}}`, "does nothing without server.balanced.enabled"},
		{"a traffic policy for a Service of type ClusterIP", `server: {service: {externalTrafficPolicy: Local}}`, "needs server.service.type NodePort or LoadBalancer"},
		{"all networks trusted as load balancers", `server: {balanced: {enabled: true, trusted: [0.0.0.0/0]}}`, "at '/server/balanced/trusted/0'"},
		{"an address for HTTP without its listener", `server: {http: {advertise: "$(POD_IP):8443"}}`, "does nothing without server.http.enabled"},
		{"one address for HTTP to all servers", `server: {http: {enabled: true, advertise: "beats.example.com:8443"}}`, "put $(POD_NAME), $(POD_IP)"},
		{"HTTP by node ports without an address", `server: {http: {enabled: true}, advertise: "$(NODE_NAME).example.com:3188$(POD_INDEX)", perPod: {type: NodePort}}`, "needs server.http.advertise too"},
		{"an address for WebSockets without their listener", `server: {webSocket: {advertise: "$(POD_IP):8084"}}`, "does nothing without server.webSocket.enabled"},
		{"a node port of a server's WebSockets", `server: {webSocket: {enabled: true}, service: {type: NodePort, nodePort: 31891}, perPod: {type: NodePort}}`, "gives to server 1"},
		{"an origin with a path", `server: {allowedOrigins: ["https://example.com/app"]}`, "at '/server/allowedOrigins/0'"},
		{"a user's certificate without TLS", `server: {tls: {enabled: false, secretName: mine}}`, "set server.tls.enabled=true"},
		{"an RSA certificate without TLS", `server: {tls: {enabled: false, rsa: true}}`, "set server.tls.enabled=true"},
		{"an unknown IP family", `server: {service: {ipFamilies: [IPv4, IPv6, IPv7]}}`, "at '/server/service/ipFamilies'"},
		{"a negative number of connections", `server: {limits: {connectionsPerAddress: -1}}`, "at '/server/limits/connectionsPerAddress'"},
		{"datagrams without TLS", `server: {tls: {enabled: false}, udp: {enabled: true}}`, "set server.tls.enabled=true"},
		{"an address for datagrams without their listener", `server: {udp: {advertise: "$(POD_IP):8884"}}`, "does nothing without server.udp.enabled"},
		{"one address for datagrams to all servers", `server: {udp: {enabled: true, advertise: "udp.example.com:8884"}}`, "put $(POD_NAME), $(POD_IP)"},
		{"client certificates without TLS", `{access: {clientCertificates: {secretName: devices}}, server: {tls: {enabled: false}}}`, "set server.tls.enabled=true"},
		{"cert-manager, which isn't installed", `certificates: {provider: certManager}`, "install cert-manager first, or set it to auto or job"},
		{"PodMonitors without the Prometheus operator", `monitoring: {podMonitors: true}`, "install the Prometheus operator first, or set it to auto"},
		{"alerts without the Prometheus operator", `monitoring: {rules: "true"}`, "monitoring.rules is true"},
		{"an invalid schedule", `etcd: {defragmentation: {schedule: daily}}`, "at '/etcd/defragmentation/schedule'"},
		{"gossip on the nodes' port for metrics and health", `agent: {gossip: {hostNetwork: true, port: 17946}}`, "where an agent has its metrics and health"},
		{"agents on the nodes' network that a NetworkPolicy blocks", `{agent: {gossip: {hostNetwork: true}}, networkPolicies: {clients: [{namespaceSelector: {}}]}}`, "add the nodes' network to networkPolicies.clients"},
		{"an unknown log level", `logLevel: loud`, "value must be one of 'debug', 'info', 'warn', 'error'"},
		{"an invalid name for objects", `fullnameOverride: Rollcall_1`, "at '/fullnameOverride'"},
		{"an unknown kind of admission", `endpointSlices: {admission: webhook}`, "value must be one of 'auto', 'Policy', 'Webhook', 'Off'"},
		{"a policy without admission policies", `{endpointSlices: {admission: Policy}, admissionPolicy: {enabled: false}}`, "set endpointSlices.admission to Webhook"},
		{"a webhook on the port of etcd", `{profile: small, endpointSlices: {webhookPort: 2379}}`, "choose another port, such as 10250"},
		{"an unknown preemption policy", `priorityClass: {preemptionPolicy: Always}`, "value must be one of 'Never', 'PreemptLowerPriority'"},
		{"a priority reserved for the system", `priorityClass: {value: 2000000000}`, "at '/priorityClass/value': maximum"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			_, err := requireHelm(t).Template(t.Context(), baseValues, "--values", writeValuesFile(t, c.values))
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v\nwant it to say %q", err, c.want)
			}
		})
	}
}

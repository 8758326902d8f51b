package pods

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// Protocol is what the clients of a port speak, as far as that decides whether the severer can move their connections.
type Protocol string

// The protocols.
const (
	UnknownProtocol Protocol = ""
	// PlainHTTP includes gRPC.
	PlainHTTP Protocol = "HTTP"
	TLS       Protocol = "TLS"
	// NotHTTP is the protocol of a database or a broker.
	NotHTTP Protocol = "NotHTTP"
	// Mesh means that the connections end at the proxy of a service mesh.
	Mesh Protocol = "Mesh"
)

// IsMeshProxy reports whether a container has the name that a service mesh gives to its proxy.
func IsMeshProxy(c corev1.Container) bool {
	return slices.Contains([]string{"istio-proxy", "linkerd-proxy", "kuma-sidecar", "consul-dataplane"}, c.Name)
}

// GuessProtocol tells the protocol of a Service's port from its appProtocol, its names, and the number of the pod's
// port. The number of the Service's port says nothing, because a load balancer may end TLS there.
func GuessProtocol(p corev1.ServicePort, podPort uint16) Protocol {
	return cmp.Or(protocolOfName(ptr.Deref(p.AppProtocol, "")), protocolOfName(p.TargetPort.StrVal), protocolOfName(p.Name), protocolOfNumber(podPort))
}

// DeclaresWebSockets reports whether a port has one of Kubernetes' values of appProtocol for WebSockets.
func DeclaresWebSockets(p corev1.ServicePort) bool {
	return slices.Contains([]string{"kubernetes.io/ws", "kubernetes.io/wss"}, ptr.Deref(p.AppProtocol, ""))
}

// protocolOfName reads names such as https, tcp-redis and kubernetes.io/h2c.
func protocolOfName(name string) (found Protocol) {
	for word := range strings.FieldsFuncSeq(strings.ToLower(name), func(r rune) bool { return r == '-' || r == '/' }) {
		switch word {
		case "https", "tls", "ssl", "wss", "grpcs":
			return TLS
		case "http", "http2", "h2c", "grpc":
			found = PlainHTTP
		case "postgres", "postgresql", "mysql", "mariadb", "redis", "valkey", "memcache", "memcached", "mongo", "mongodb", "amqp", "mqtt", "nats", "kafka":
			found = cmp.Or(found, NotHTTP)
		}
	}
	return found
}

func protocolOfNumber(port uint16) Protocol {
	switch port {
	case 443, 8443:
		return TLS
	case 1883, 3306, 4222, 5432, 5672, 6379, 9092, 11211, 27017: // MQTT, MySQL, NATS, PostgreSQL, AMQP, Redis, Kafka, memcached, MongoDB
		return NotHTTP
	}
	return UnknownProtocol
}

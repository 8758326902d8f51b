package e2e

import (
	"fmt"
	"time"
)

// stockServer is a program at its usual settings, with the kind of readiness probe that its users give it.
type stockServer struct {
	// name is the name of the Deployment and the Service. program is a cell of the table.
	name, program string
	// library is the first argument of programs/clients.py.
	library, command string
	readiness        readinessProbe
}

// readinessProbe is a line of YAML for a container, and its kind for the table.
type readinessProbe struct{ kind, yaml string }

// memcachedStartupProbe stores the name of the pod, which the clients ask for. It doesn't run after that.
const memcachedStartupProbe = `startupProbe: {periodSeconds: 1, failureThreshold: 300, timeoutSeconds: 5, exec: {command: [chroot, /host, /bin/bash, -c, ` +
	`'printf "set pod 0 0 ${#HOSTNAME} noreply\r\n$HOSTNAME\r\n" >/dev/tcp/127.0.0.1/8080']}}`

// derivedName returns the name of the Presence that Rollcall derives for the server.
func (s stockServer) derivedName() string { return s.name + ".derived" }

// stockServers returns the servers of TestWatchAll. Agents can send the probes of the first four only.
func stockServers(p hostPrograms, scratchDir string) []stockServer {
	httpGet := readinessProbe{"`httpGet`", "readinessProbe: {httpGet: {path: /, port: app}, periodSeconds: 5}"}
	tcpSocket := readinessProbe{"`tcpSocket`", fastReadinessProbe}
	exec := func(command string) readinessProbe {
		return readinessProbe{"`exec`", fmt.Sprintf("readinessProbe: {exec: {command: [chroot, /host, /bin/sh, -c, %q]}, timeoutSeconds: 5}", command)}
	}
	return []stockServer{
		{"nginx", "nginx", "http", p.nginxCommand(), httpGet},
		{"gunicorn", "gunicorn", "http", p.gunicornCommand() + " --access-logfile -", httpGet},
		{"node", "Node", "http", p.nodeJSCommand(0), httpGet},
		{"jvm", "JVM", "http", p.javaCommand(10 * time.Millisecond), httpGet},
		{"redis", "Redis", "redis", p.redisCommand(scratchDir), exec("redis-cli -p 8080 ping")},
		{"postgresql", "PostgreSQL", "psycopg", p.postgresCommand(scratchDir), exec("/usr/lib/postgresql/*/bin/pg_isready -h 127.0.0.1 -p 8080 -U postgres")},
		{"haproxy", "HAProxy", "http", fmt.Sprintf("exec %s -db -f %s", p.executablePath("haproxy"), p.filePath("haproxy-answers.cfg")), tcpSocket},
		{"memcached", "memcached", "memcached", "exec " + p.executablePath("memcached") + " -u nobody -p 8080", readinessProbe{"none", memcachedStartupProbe}},
	}
}

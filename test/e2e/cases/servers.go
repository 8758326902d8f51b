package main

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// server is a Deployment and its Service. Its pods run a program of this machine, or an image.
type server struct {
	// name is the name of both objects. The default is web.
	name string
	// text names the program in the tables. It says so if the program only imitates another.
	text string
	// script is a shell script that starts the program. It finds our programs in $PROGRAMS, and may write to $SCRATCH.
	script string
	// image replaces the script. The pods then see no files of this machine.
	image string
	// replicas is the number of pods. The default is 3.
	replicas int
	// pod and container are fields of the pod's spec and of the container, as YAML.
	pod, container []string
	// workload has more fields of the workload's spec, as YAML. isStatefulSet replaces the Deployment.
	workload      []string
	isStatefulSet bool
	// proxyScript starts a second container. With isProxyNative, that is an init container that keeps running.
	proxyScript   string
	isProxyNative bool
	// lacksProbes leaves out the startup probe, so a pod is ready before its program listens.
	lacksProbes bool
	// graceSeconds is the pods' terminationGracePeriodSeconds. The default is 1.
	graceSeconds int
	// limits are the resource limits of the container, such as "cpu: 200m".
	limits string
	// appProtocol is that of the Service's port 8080.
	appProtocol string
	// servicePorts are more ports of the Service than TCP 8080.
	servicePorts []string
	hasNoService bool
	// hasHeadlessService adds the Service headlessService, which has the same port.
	hasHeadlessService bool
	// sharedLabel is one more label of the pods, as YAML.
	sharedLabel string
	// hasAffinity gives the Service sessionAffinity. All clients have one address, so they use one pod.
	hasAffinity bool
	// avoidsClientNode puts two pods on the two nodes that a fault of a node chooses from.
	avoidsClientNode bool
	// hasLabel and hasGate give the pods the label or the readiness gate rollcall.dev/accepting.
	hasLabel, hasGate bool
}

func (s server) objectName() string { return cmp.Or(s.name, "web") }
func (s server) podCount() int      { return cmp.Or(s.replicas, 3) }

func (s server) kind() string {
	if s.isStatefulSet {
		return "StatefulSet"
	}
	return "Deployment"
}

func (s server) named(name string) server       { s.name = name; return s }
func (s server) times(pods int) server          { s.replicas = pods; return s }
func (s server) limitedTo(limits string) server { s.limits = limits; return s }
func (s server) withoutService() server         { s.hasNoService = true; return s }

func (s server) withHeadlessService() server { s.hasHeadlessService = true; return s }

func (s server) declaring(appProtocol string) server { s.appProtocol = appProtocol; return s }

// asStatefulSet also adds the headless Service that gives the pods their DNS names.
func (s server) asStatefulSet() server {
	s.text, s.isStatefulSet = s.text+" in a StatefulSet", true
	s.workload = []string{"serviceName: " + headlessService, "podManagementPolicy: Parallel"}
	return s.withHeadlessService()
}

// with adds fields to the container.
func (s server) with(fields ...string) server {
	s.container = slices.Concat(s.container, fields)
	return s
}

// exporting sets variables, such as COST=40, for the program.
func (s server) exporting(variables string) server {
	s.script = "export " + variables + "\n" + s.script
	return s
}

// startingAfter postpones the start of the program.
func (s server) startingAfter(d time.Duration) server {
	s.script = fmt.Sprintf("sleep %g\n%s", d.Seconds(), s.script)
	return s
}

// serving adds a port to the Service, as YAML.
func (s server) serving(port string) server {
	s.servicePorts = append(slices.Clone(s.servicePorts), port)
	return s
}

// The usual probes of the kubelet.
const (
	httpReadiness = `readinessProbe: {httpGet: {port: app}}`
	httpLiveness  = `livenessProbe: {httpGet: {port: app}}`
	grpcReadiness = `readinessProbe: {grpc: {port: 8080}}`
	tcpReadiness  = `readinessProbe: {tcpSocket: {port: app}, periodSeconds: 2}`
	httpStartup   = `startupProbe: {httpGet: {port: app}, periodSeconds: 1, failureThreshold: 300}`
)

func execReadiness(command string) string {
	return fmt.Sprintf(`readinessProbe: {exec: {command: [chroot, /host, /bin/sh, -c, %q]}, timeoutSeconds: 5}`, command)
}

var (
	node        = server{text: "Node", script: `exec node "$PROGRAMS/server.js"`}
	nodeCluster = server{text: "Node cluster", script: `PROCESSES=3 exec node "$PROGRAMS/server.js"`}
	uvicorn     = server{text: "uvicorn", script: `exec /usr/bin/python3 -m uvicorn --app-dir "$PROGRAMS" --host 0.0.0.0 --port 8080 --lifespan off --log-level error --timeout-keep-alive 600 app:asgi`}
	goHTTP      = server{text: "Go `net/http`", script: `exec "$PROGRAMS/service" serve -work-time "${WORK_SECONDS:-0}s" -shutdown "${SHUTDOWN:-abrupt}"`}
	goGRPC      = server{text: "grpc-go", script: goHTTP.script + " -protocol grpc"}
	engine      = server{text: "imitation of vLLM", script: `exec "$PROGRAMS/service" serve -protocol engine`}
	jobWorker   = server{text: "Python worker with metrics", script: `exec /usr/bin/python3 "$PROGRAMS/jobs.py"`, hasNoService: true}
	coreDNS     = server{text: "CoreDNS", script: `exec coredns -conf "$PROGRAMS/Corefile"`}.serving(`{name: udp, port: 8080, protocol: UDP}`)
	haproxy     = server{text: "HAProxy", script: `exec haproxy -db -f "$PROGRAMS/haproxy-answers.cfg"`}
	// The clients of memcached ask for the key pod, which the startup probe stores.
	memcached = server{text: "memcached", script: `exec memcached -u nobody -p 8080`}.with(`startupProbe: {periodSeconds: 1, failureThreshold: 300, timeoutSeconds: 5, ` +
		`exec: {command: [chroot, /host, /bin/bash, -c, 'printf "set pod 0 0 ${#HOSTNAME} noreply\r\n$HOSTNAME\r\n" >/dev/tcp/127.0.0.1/8080']}}`)
	// The clients of Redis ask for the setting dbfilename.
	redis = server{text: "Redis", script: `exec redis-server --port 8080 --protected-mode no --save '' --dir "$SCRATCH" --dbfilename "$HOSTNAME" --repl-diskless-sync-delay 0`}
	// The replicas share a directory, and their temporary files would have the same name.
	redisReplica = server{text: "Redis replicas", script: redis.script + ` --repl-diskless-load swapdb --replicaof "$PRIMARY_SERVICE_HOST" 8080`}
	postgres     = postgresWithData("PostgreSQL", `$as ./initdb --no-sync --auth trust --encoding UTF8
printf 'host %s all all trust\n' all replication >>"$PGDATA/pg_hba.conf"
printf '%s\n' max_wal_senders=20 wal_keep_size=256 >>"$PGDATA/postgresql.conf"`)
	postgresReplica = postgresWithData("PostgreSQL replicas",
		`$as ./pg_basebackup --host "$PRIMARY_SERVICE_HOST" --port 8080 --username postgres --pgdata "$PGDATA" --write-recovery-conf --checkpoint fast --no-sync`)
	tomcat = server{text: "Tomcat", script: `exec java -XX:-UseContainerSupport -XX:-UsePerfData -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xmx128m ` +
		`-cp "$PROGRAMS:/usr/share/java/tomcat10-embed-core.jar:/usr/share/java/tomcat10-annotations-api.jar" TomcatServer`}
	gthread = gunicorn("gunicorn, 8 threads", "--worker-class gthread --threads 8 --keep-alive 75")
)

func gunicorn(text, flags string) server {
	return server{text: text, script: `exec gunicorn --chdir "$PROGRAMS" --bind 0.0.0.0:8080 --timeout 120 --worker-tmp-dir /dev/shm app:wsgi ` + flags}
}

func syncGunicorn(workers int) server {
	return gunicorn(fmt.Sprintf("gunicorn, sync workers: %d", workers), fmt.Sprint("--workers ", workers))
}

// gunicornBehindNginx has both programs in one pod. nginx reaches five sync workers at the address backend.
func gunicornBehindNginx(backend string) server {
	return server{text: "gunicorn behind nginx in its pod", script: `set -e
cd "$SCRATCH"
sed "s|BACKEND|` + backend + `|" "$PROGRAMS/nginx-front.conf" >"$HOSTNAME.conf"
nginx -e stderr -c "$PWD/$HOSTNAME.conf" -g "pid $PWD/$HOSTNAME.pid;" &
exec gunicorn --pythonpath "$PROGRAMS" --bind "` + backend + `" --workers 5 --timeout 120 --worker-tmp-dir /dev/shm app:wsgi`}.with(httpStartup)
}

func nginx(workers int) server {
	return server{text: "nginx", script: fmt.Sprintf(`exec nginx -e stderr -c "$PROGRAMS/nginx.conf" -g "pid $SCRATCH/$HOSTNAME.pid; worker_processes %d;"`, workers)}
}

// jvm returns a Java server. A full garbage collection takes the given CPU time.
func jvm(collectionMilliseconds int) server {
	// In a chroot, the JVM can't find its cgroup, and all pods share /tmp. Without nodelay, each answer on a
	// kept-alive connection waits for an acknowledgement. The server would close idle connections after 30 s.
	const flags = "-XX:-UseContainerSupport -XX:-UsePerfData -Dsun.net.httpserver.nodelay=true -Dsun.net.httpserver.idleInterval=3600 -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xms1g -Xmx1g"
	return server{text: "JVM", script: fmt.Sprintf(`exec java %s -cp "$PROGRAMS" Server %d`, flags, collectionMilliseconds)}
}

// postgresWithData returns a PostgreSQL server. The commands createData write its data. Its clients ask for the
// setting cluster_name. It uses no socket file and no POSIX shared memory, because all pods share /run and /dev/shm.
func postgresWithData(text, createData string) server {
	return server{text: text, script: `set -e
cd "$(ls -d /usr/lib/postgresql/*/bin | tail -1)"
export PGDATA="$SCRATCH/$HOSTNAME"
rm -rf "$PGDATA"
install -d -m 700 -o postgres "$PGDATA"
as="setpriv --reuid postgres --regid postgres --clear-groups"
` + createData + `
exec $as ./postgres -p 8080 -h 0.0.0.0 -k '' -F -c dynamic_shared_memory_type=sysv -c cluster_name="$HOSTNAME"`}
}

// nodeBehindSidecar returns a Node server. A rule redirects its connections to a proxy in its pod. The proxy
// connects from the address source.
func nodeBehindSidecar(mesh, source string) server {
	return server{text: "Node behind an imitation of " + mesh, script: `set -e
nft 'add table ip mesh; add chain ip mesh inbound { type nat hook prerouting priority dstnat; }; add rule ip mesh inbound iifname != "lo" tcp dport 8080 redirect to :15006'
SOURCE=` + source + ` haproxy -db -f "$PROGRAMS/haproxy-sidecar.cfg" &
` + node.script}.with(`securityContext: {capabilities: {add: [NET_ADMIN]}}`, httpStartup)
}

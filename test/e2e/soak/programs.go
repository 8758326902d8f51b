package main

// program is a StatefulSet of software that we didn't write, and a pod that loads it. Its script is
// programs/soak/NAME.sh.
type program struct {
	name     string
	replicas int
	// ports has the port for clients first.
	ports []int
	// readiness is the handler of the probe that its users give it, as YAML.
	readiness string
	// operations happen one after another, in each round. A rollout ends the round.
	operations []operation
}

// operation is a function of a program's script. It runs in the first pod.
type operation struct{ function, text string }

var (
	election        = operation{"elect", "an election"}
	defragmentation = operation{"defragment", "a defragmentation"}
	backup          = operation{"back_up", "a backup"}
)

func execReadiness(name string) string {
	return "exec: {command: [" + runScript + ", " + name + ", is_ready]}"
}

// groups run one after another, because the lab has two processors. The first ones speak HTTP and gRPC. Only such
// connections get handovers and drains, so a fault of Rollcall is likeliest there.
var groups = [][]program{
	{
		{"tomcat", 3, []int{8080}, "httpGet: {port: 8080}", []operation{{"redeploy", "a redeployment"}, {"dump_heap", "a heap dump"}}},
		{"socketio", 3, []int{8080}, "httpGet: {port: 8080}", nil},
	},
	{
		{"etcd", 3, []int{2379, 2380}, "httpGet: {path: /readyz, port: 2379}", []operation{election, defragmentation, backup}},
		{"nats", 3, []int{4222, 6222, 8222}, "httpGet: {path: /healthz, port: 8222}", []operation{election, backup}},
	},
	{
		{"rabbitmq", 3, []int{5672, 4369, 25672}, "tcpSocket: {port: 5672}", []operation{{"raise_memory_alarm", "a memory alarm"}, election, backup}},
		{"mosquitto", 3, []int{1883}, "tcpSocket: {port: 1883}", []operation{backup}},
	},
	{
		{"postgres", 3, []int{5432}, execReadiness("postgres"), []operation{{"migrate", "a lock of 45 s"}, defragmentation, backup}},
		{"redis", 3, []int{6379}, execReadiness("redis"), []operation{defragmentation, backup}},
	},
}

// programsWithSessions must get no Failover at all, because even one for a slow pod may close its sessions.
var programsWithSessions = []string{"socketio", "nats", "mosquitto", "redis"}

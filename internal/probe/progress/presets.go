package progress

import "time"

// DefaultStalledAfter is for servers without a Preset, and for those that don't need another one.
const DefaultStalledAfter = 30 * time.Second

// Preset says where a kind of server has its metrics, and which of them tell whether it gets work done.
type Preset struct {
	// Server is the name of the software, for people. It includes what the software needs to have these
	// metrics.
	Server string
	// Port is 0 if the metrics are on the port for clients. Path is empty for /metrics.
	Port int32
	Path string
	// Waiting and Done are selectors.
	Waiting, Done []string
	// StalledAfter is 0 for the default.
	StalledAfter time.Duration
}

// Presets are the known kinds of servers. The names of the metrics are from the source of each project.
// Counters must also increase during a long request, and not with a request for the metrics.
var Presets = map[string]Preset{
	"vllm": {
		Server:  "vLLM",
		Waiting: []string{"vllm:num_requests_running", "vllm:num_requests_waiting"},
		// prompt_tokens_total increases with the first token of the answer. This takes long for a long
		// prompt.
		Done:         []string{"vllm:prompt_tokens_total", "vllm:generation_tokens_total"},
		StalledAfter: time.Minute,
	},
	"sglang": {
		Server:  "SGLang with `--enable-metrics`",
		Waiting: []string{"sglang:num_running_reqs", "sglang:num_queue_reqs"},
		// generation_tokens_total only increases at the end of a request.
		Done:         []string{"sglang:realtime_tokens_total"},
		StalledAfter: time.Minute,
	},
	"tgi": {
		Server:       "Text Generation Inference",
		Waiting:      []string{"tgi_batch_current_size", "tgi_queue_size"},
		Done:         []string{"tgi_batch_inference_success"},
		StalledAfter: time.Minute,
	},
	"triton": {
		Server:       "Triton Inference Server",
		Port:         8002,
		Waiting:      []string{"nv_inference_pending_request_count"},
		Done:         []string{"nv_inference_exec_count", "nv_inference_request_success", "nv_inference_request_failure"},
		StalledAfter: time.Minute,
	},
	"nats": {
		Server:  "NATS with the exporter of its Helm chart",
		Port:    7777,
		Waiting: []string{"nats_connz_pending_bytes"},
		Done:    []string{"nats_varz_out_msgs"},
	},
	"envoy": {
		Server: "Envoy. Add `http` with a path that Envoy serves",
		Port:   9901,
		Path:   "/stats/prometheus",
		// The admin interface counts the requests for the metrics.
		Waiting: []string{`envoy_http_downstream_rq_active{envoy_http_conn_manager_prefix!="admin"}`},
		Done:    []string{`envoy_http_downstream_rq_completed{envoy_http_conn_manager_prefix!="admin"}`},
	},
	"caddy": {
		Server:  "Caddy (Go). Add `http` with a path that Caddy serves",
		Port:    2019,
		Waiting: []string{"caddy_http_requests_in_flight"},
		Done:    []string{"caddy_http_requests_total"},
	},
	"etcd": {
		Server:  "etcd (Go)",
		Waiting: []string{"etcd_server_proposals_pending"},
		Done:    []string{"etcd_server_proposals_applied_total"},
	},
	"spring-boot": {
		Server: "Spring Boot (Java) with Actuator and a HikariCP pool",
		Path:   "/actuator/prometheus",
		// Metrics of requests would also count the requests for the metrics.
		Waiting: []string{"hikaricp_connections_pending"},
		Done:    []string{"hikaricp_connections_usage_seconds_count"},
	},
	"postgresql": {
		Server: "PostgreSQL with postgres_exporter as a sidecar. Ignores the database `postgres`, which the exporter uses",
		Port:   9187,
		// Without active clients, the exporter has a series without a backend_type.
		Waiting: []string{`pg_stat_activity_count{state="active",backend_type=~"client backend|",datname!="postgres"}`},
		// These counters increase at the end of a transaction.
		Done:         []string{`pg_stat_database_xact_commit{datname!="postgres"}`, `pg_stat_database_xact_rollback{datname!="postgres"}`},
		StalledAfter: 10 * time.Minute,
	},
}

package progress

import "time"

// DefaultStalledAfter applies to servers without a Preset, and to presets that don't set StalledAfter.
const DefaultStalledAfter = 30 * time.Second

// Preset describes where a kind of server exposes its metrics, and which of them show progress.
type Preset struct {
	// DisplayName is the name of the software, together with what it needs to expose these metrics.
	DisplayName string
	// Port is 0 if the metrics are on the port for clients. Path is empty for /metrics.
	Port int32
	Path string
	// WaitingSelectors select gauges of waiting requests. DoneSelectors select counters of finished work.
	WaitingSelectors, DoneSelectors []string
	// StalledAfter is 0 for the default.
	StalledAfter time.Duration
}

// Presets are the known kinds of servers. The names of the metrics are from the source of each project.
// Counters must also increase during a long request, and not with a request for the metrics.
var Presets = map[string]Preset{
	"vllm": {
		DisplayName:      "vLLM",
		WaitingSelectors: []string{"vllm:num_requests_running", "vllm:num_requests_waiting"},
		// prompt_tokens_total only increases with the first token of the answer. That can take long for a
		// long prompt, so StalledAfter is above the default.
		DoneSelectors: []string{"vllm:prompt_tokens_total", "vllm:generation_tokens_total"},
		StalledAfter:  time.Minute,
	},
	"sglang": {
		DisplayName:      "SGLang with `--enable-metrics`",
		WaitingSelectors: []string{"sglang:num_running_reqs", "sglang:num_queue_reqs"},
		// generation_tokens_total isn't used, because it only increases at the end of a request.
		DoneSelectors: []string{"sglang:realtime_tokens_total"},
		StalledAfter:  time.Minute,
	},
	"tgi": {
		DisplayName:      "Text Generation Inference",
		WaitingSelectors: []string{"tgi_batch_current_size", "tgi_queue_size"},
		DoneSelectors:    []string{"tgi_batch_inference_success"},
		StalledAfter:     time.Minute,
	},
	"triton": {
		DisplayName:      "Triton Inference Server",
		Port:             8002,
		WaitingSelectors: []string{"nv_inference_pending_request_count"},
		DoneSelectors:    []string{"nv_inference_exec_count", "nv_inference_request_success", "nv_inference_request_failure"},
		StalledAfter:     time.Minute,
	},
	"nats": {
		DisplayName:      "NATS with the exporter of its Helm chart",
		Port:             7777,
		WaitingSelectors: []string{"nats_connz_pending_bytes"},
		DoneSelectors:    []string{"nats_varz_out_msgs"},
	},
	"envoy": {
		DisplayName: "Envoy. Add `http` with a path that Envoy serves",
		Port:        9901,
		Path:        "/stats/prometheus",
		// Exclude the admin interface, which counts the scrapes themselves as requests.
		WaitingSelectors: []string{`envoy_http_downstream_rq_active{envoy_http_conn_manager_prefix!="admin"}`},
		DoneSelectors:    []string{`envoy_http_downstream_rq_completed{envoy_http_conn_manager_prefix!="admin"}`},
	},
	"caddy": {
		DisplayName:      "Caddy (Go). Add `http` with a path that Caddy serves",
		Port:             2019,
		WaitingSelectors: []string{"caddy_http_requests_in_flight"},
		DoneSelectors:    []string{"caddy_http_requests_total"},
	},
	"etcd": {
		DisplayName:      "etcd (Go)",
		WaitingSelectors: []string{"etcd_server_proposals_pending"},
		DoneSelectors:    []string{"etcd_server_proposals_applied_total"},
	},
	"spring-boot": {
		DisplayName: "Spring Boot (Java) with Actuator and a HikariCP pool",
		Path:        "/actuator/prometheus",
		// The HTTP request metrics aren't used, because they also count the scrapes.
		WaitingSelectors: []string{"hikaricp_connections_pending"},
		DoneSelectors:    []string{"hikaricp_connections_usage_seconds_count"},
	},
	"postgresql": {
		DisplayName: "PostgreSQL with postgres_exporter as a sidecar. Ignores the database `postgres`, which the exporter uses",
		Port:        9187,
		// Without active clients, the exporter has a series without a backend_type.
		WaitingSelectors: []string{`pg_stat_activity_count{state="active",backend_type=~"client backend|",datname!="postgres"}`},
		// These counters only increase at the end of a transaction, so StalledAfter is long.
		DoneSelectors: []string{`pg_stat_database_xact_commit{datname!="postgres"}`, `pg_stat_database_xact_rollback{datname!="postgres"}`},
		StalledAfter:  10 * time.Minute,
	},
}

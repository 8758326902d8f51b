package progress

import "time"

// DefaultStalledAfter applies to applications without a Preset, and to presets that don't set StalledAfter.
const DefaultStalledAfter = 30 * time.Second

// Preset describes where a kind of application exposes its metrics, and which of them show progress.
type Preset struct {
	// DisplayName is the name of the application, followed by anything that users must enable to expose
	// the metrics.
	DisplayName string
	// Port and Path locate the metrics endpoint. Port is 0 if the metrics are served on the same port as
	// clients. Path is empty for /metrics.
	Port int32
	Path string
	// WaitingWorkSelectors select gauges of waiting requests. WorkDoneSelectors select counters of finished work.
	WaitingWorkSelectors, WorkDoneSelectors []string
	// HasExactGauges is true if the gauges fall whenever a request ends, in whatever way. Inference engines set
	// theirs only after a step of work, so they stay above 0 if clients abort the last requests.
	HasExactGauges bool
	// QueueLabels is set if the application has several queues that work independently. The labels tell them apart.
	QueueLabels []string
	// StalledAfter is how long requests may wait without progress before the application counts as stalled. Zero
	// means DefaultStalledAfter.
	StalledAfter time.Duration
}

// Presets holds the metrics settings for well-known applications. The metric names are taken from each
// project's source code. A counter of finished work is only suitable if it also increases during a long
// request, and doesn't increase when the metrics are scraped.
var Presets = map[string]Preset{
	"vllm": {
		DisplayName:          "vLLM",
		WaitingWorkSelectors: []string{"vllm:num_requests_running", "vllm:num_requests_waiting"},
		// vLLM only increases prompt_tokens_total when it produces the first token of the answer. That can
		// take long for a long prompt, so StalledAfter is above the default.
		WorkDoneSelectors: []string{"vllm:prompt_tokens_total", "vllm:generation_tokens_total"},
		StalledAfter:      time.Minute,
	},
	"sglang": {
		DisplayName:          "SGLang with `--enable-metrics`. Its `/health` takes a second or more",
		WaitingWorkSelectors: []string{"sglang:num_running_reqs", "sglang:num_queue_reqs"},
		// generation_tokens_total isn't used, because it only increases at the end of a request.
		WorkDoneSelectors: []string{"sglang:realtime_tokens_total"},
		StalledAfter:      time.Minute,
	},
	"tgi": {
		DisplayName:          "Text Generation Inference",
		WaitingWorkSelectors: []string{"tgi_batch_current_size", "tgi_queue_size"},
		WorkDoneSelectors:    []string{"tgi_batch_inference_success"},
		StalledAfter:         time.Minute,
	},
	"triton": {
		DisplayName:          "Triton Inference Server. One stalled model is enough",
		Port:                 8002,
		WaitingWorkSelectors: []string{"nv_inference_pending_request_count"},
		// Requests that time out or are cancelled in the queue of a hung model aren't work done.
		WorkDoneSelectors: []string{"nv_inference_exec_count", "nv_inference_request_success", `nv_inference_request_failure{reason!~"REJECTED|CANCELED"}`},
		QueueLabels:       []string{"model", "version"},
		StalledAfter:      time.Minute,
		HasExactGauges:    true,
	},
	"nats": {
		DisplayName:          "NATS with the exporter of its Helm chart",
		Port:                 7777,
		WaitingWorkSelectors: []string{"nats_connz_pending_bytes"},
		WorkDoneSelectors:    []string{"nats_varz_out_msgs"},
		HasExactGauges:       true,
	},
	"envoy": {
		DisplayName: "Envoy. Add `http` with a path that Envoy serves",
		Port:        9901,
		Path:        "/stats/prometheus",
		// Exclude the admin interface, which counts the scrapes themselves as requests.
		WaitingWorkSelectors: []string{`envoy_http_downstream_rq_active{envoy_http_conn_manager_prefix!="admin"}`},
		WorkDoneSelectors:    []string{`envoy_http_downstream_rq_completed{envoy_http_conn_manager_prefix!="admin"}`},
		HasExactGauges:       true,
	},
	"caddy": {
		DisplayName: "Caddy (Go). Add `http` with a path that Caddy serves, and `port` with a site that has only `metrics`",
		// The admin API has this port. It listens on localhost unless the user changes that, and has no login.
		Port: 2019,
		// Exclude the handler metrics, which counts the scrapes themselves as requests.
		WaitingWorkSelectors: []string{`caddy_http_requests_in_flight{handler!="metrics"}`},
		WorkDoneSelectors:    []string{`caddy_http_requests_total{handler!="metrics"}`},
		HasExactGauges:       true,
	},
	"etcd": {
		DisplayName:          "etcd (Go)",
		WaitingWorkSelectors: []string{"etcd_server_proposals_pending"},
		WorkDoneSelectors:    []string{"etcd_server_proposals_applied_total"},
		HasExactGauges:       true,
	},
	"spring-boot": {
		DisplayName: "Spring Boot (Java) with Actuator and a HikariCP pool",
		Path:        "/actuator/prometheus",
		// The HTTP request metrics aren't used, because they also count the scrapes.
		WaitingWorkSelectors: []string{"hikaricp_connections_pending"},
		WorkDoneSelectors:    []string{"hikaricp_connections_usage_seconds_count"},
		HasExactGauges:       true,
	},
	"postgresql": {
		DisplayName: "PostgreSQL with postgres_exporter as a sidecar. Ignores the database `postgres`, which the exporter uses",
		Port:        9187,
		// The pattern also matches an empty backend_type, because the exporter omits that label when no
		// client is active.
		WaitingWorkSelectors: []string{`pg_stat_activity_count{state="active",backend_type=~"client backend|",datname!="postgres"}`},
		// These counters only increase at the end of a transaction, so StalledAfter is long.
		WorkDoneSelectors: []string{`pg_stat_database_xact_commit{datname!="postgres"}`, `pg_stat_database_xact_rollback{datname!="postgres"}`},
		StalledAfter:      10 * time.Minute,
		HasExactGauges:    true,
	},
}

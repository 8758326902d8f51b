# Three NATS servers with a replicated stream, under `nats bench`.

export NATS_URL=nats://nats:4222

serve() {
	exec nats-server --name "$HOSTNAME" --jetstream --store_dir "$data" --http_port 8222 --cluster_name soak \
		--cluster nats://0.0.0.0:6222 --routes "nats://$(pod 0):6222,nats://$(pod 1):6222,nats://$(pod 2):6222"
}

load() {
	local messages=$((round * 20))
	timeout $((round + 20)) nats bench sub plain --clients 3 --msgs $messages --no-progress &
	sleep 2
	nats bench pub plain --clients 3 --msgs $messages --sleep 150ms --no-progress &
	nats bench js pub sync stored --create --replicas 3 --maxbytes 50MB --clients 3 --msgs $messages --sleep 150ms --no-progress &
	wait_for_all
}

elect() { nats stream cluster step-down benchstream --force; }

back_up() {
	rm -rf /tmp/backup
	nats stream backup benchstream /tmp/backup --no-progress
}

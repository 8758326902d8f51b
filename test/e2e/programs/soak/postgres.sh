# A primary of PostgreSQL and two replicas, under pgbench. Readers use the Service, and writers the first pod.

export PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH PGDATA=$data/pg PGUSER=postgres PGHOST=$(pod 0)
as_postgres=(setpriv --reuid postgres --regid postgres --clear-groups)

create_data() {
	chown postgres "$data"
	if is_first; then
		"${as_postgres[@]}" initdb --no-sync --auth trust --encoding UTF8
		printf 'host %s all all trust\n' all replication >>"$PGDATA/pg_hba.conf"
		printf '%s\n' wal_keep_size=512 hot_standby_feedback=on >>"$PGDATA/postgresql.conf"
	else
		until "${as_postgres[@]}" pg_basebackup --pgdata "$PGDATA" --write-recovery-conf --checkpoint fast --no-sync; do sleep 2; done
	fi
}

serve() {
	[ -d "$PGDATA" ] || create_data
	# PostgreSQL's own image makes SIGINT the signal to stop. SIGTERM would wait for all clients.
	"${as_postgres[@]}" postgres -h 0.0.0.0 -k /tmp &
	trap 'kill -INT $! && wait' TERM
	wait
}

is_ready() { pg_isready --host 127.0.0.1; }

load() {
	psql --command 'SELECT 1 FROM pgbench_branches LIMIT 1' >/dev/null || pgbench --initialize --scale 5 --quiet
	pgbench --no-vacuum --client 6 --rate 30 --time $round &
	pgbench --no-vacuum --client 12 --rate 60 --time $round --select-only --host postgres &
	wait_for_all
}

# migrate makes all writers wait for 45 s.
migrate() { psql --command 'BEGIN; LOCK TABLE pgbench_branches; SELECT pg_sleep(45); COMMIT'; }

defragment() { psql --command 'VACUUM FULL pgbench_accounts'; }

back_up() {
	pg_basebackup --pgdata - --format tar --wal-method none --checkpoint fast --max-rate 4M >/dev/null
	pg_dump >/dev/null
}

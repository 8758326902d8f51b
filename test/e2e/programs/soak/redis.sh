# A primary of Redis and two replicas, under redis-benchmark and redis-cli. Readers use the Service.

serve() {
	local role=(--replicaof "$(pod 0)" 6379)
	! is_first || role=()
	exec redis-server --dir "$data" --protected-mode no --appendonly yes "${role[@]}"
}

is_ready() { redis-cli -e ping; }

# Some seconds after a replica or its primary has started, the replica loads a full copy, and answers LOADING meanwhile.
wait_for_replicas() {
	local n
	for ((n = 1; n < REPLICAS; n++)); do
		until [[ $(redis-cli -h "$(pod $n)" info replication) == *master_link_status:up* ]]; do sleep 1; done
	done
}

load() {
	local reader
	wait_for_replicas
	for reader in {1..6}; do redis-cli -e -h redis -r $((round * 5)) -i 0.2 get counter >/dev/null & done
	redis-cli -e -h "$(pod 0)" -r $((round * 5)) -i 0.2 incr counter >/dev/null &
	redis-cli -e -h "$(pod 0)" blpop nothing 80 >/dev/null &
	timeout $round redis-benchmark -h "$(pod 0)" -t set,get -n 20000 -r 100000 -d 1000 --csv &
	wait_for_all
}

defragment() { redis-cli -e bgrewriteaof; }

back_up() { redis-cli --rdb /tmp/backup; }

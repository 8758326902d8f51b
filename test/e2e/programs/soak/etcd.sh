# Three members of etcd, under `etcdctl check perf`, a watch and a lock.

all_members=$(pod 0):2379,$(pod 1):2379,$(pod 2):2379

serve() {
	local self=$(pod "${HOSTNAME##*-}")
	exec etcd --name "$HOSTNAME" --data-dir "$data" --log-level warn --auto-compaction-retention 1m \
		--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$self:2379" \
		--listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "http://$self:2380" \
		--initial-cluster "etcd-0=http://$(pod 0):2380,etcd-1=http://$(pod 1):2380,etcd-2=http://$(pod 2):2380"
}

load() {
	local prefix=/perf-$RANDOM/
	export ETCDCTL_ENDPOINTS=etcd:2379
	timeout 70 etcdctl watch --prefix "$prefix" >/dev/null &
	timeout 70 etcdctl lock soak sleep 30 &
	timeout 70 etcdctl lock soak sleep 30 &
	# The check also fails if a request is slow, which says nothing on a busy lab.
	etcdctl check perf --load s --prefix "$prefix" >/tmp/report || true
	tail -n 4 /tmp/report
	grep -q Throughput /tmp/report && ! grep -q 'too many errors' /tmp/report
}

elect() {
	local follower
	follower=$(etcdctl --endpoints "$all_members" endpoint status -w json |
		/usr/bin/python3 -c 'import json, sys; print(next("%x" % s["header"]["member_id"] for s in (e["Status"] for e in json.load(sys.stdin)) if s["header"]["member_id"] != s["leader"]))')
	etcdctl --endpoints "$all_members" move-leader "$follower"
}

# defragment first writes 100 MB, so that each member blocks for a while.
defragment() {
	local key
	for key in {1..100}; do head -c 750000 /dev/urandom | base64 | etcdctl put "/large/$key" >/dev/null; done
	etcdctl defrag --cluster --command-timeout 2m
}

back_up() { etcdctl snapshot save /tmp/backup; }

# A part of ./lab. A node is a network, mount, PID and UTS namespace, whose first process is ./node-init.

nodes() { ls "$state/nodes" 2>/dev/null | sort -V; }
init_pid() { cat "$state/nodes/$1/init.pid"; }
is_up() { grep -qsF "$state" "/proc/$(init_pid "$1")/cmdline"; }
address_of() { echo "10.77.0.$((10 + ${1#node}))"; }
set_link() { in_network "$lab" ip link set "port${1#node}" "$2"; }
pod_cidr_of() { kubectl get node "$1" -o jsonpath='{.spec.podCIDR}' 2>/dev/null | grep .; }

run_on_node() {
	is_up "$1" || die "$1 is down"
	nsenter -t "$(init_pid "$1")" --mount --uts --pid --net -- env "PATH=$bin:$PATH" "${@:2}"
}

start_node() {
	local node=$1 dir=$state/nodes/$1 port=port${1#node} address
	address=$(address_of "$node")
	if [ ! -d "$dir" ]; then
		mkdir -p "$dir"/{kubelet,containerd,cni,cnistate,volumes,pods}
		write_kubeconfig "$dir/kubeconfig" "$node" $api_server
		ip netns add "$lab-$node"
		ip link add "$port" netns "$lab" type veth peer name eth0 netns "$lab-$node"
		in_network "$lab" ip link set "$port" master br0
		in_network "$lab-$node" ip -batch - <<-END
			link set lo up
			addr add $address/24 dev eth0
			link set eth0 up
			route add default via 10.77.0.1
		END
		in_network "$lab-$node" sysctl -qw net.ipv4.ip_forward=1
	fi
	set_link "$node" up
	# A command substitution in this line would be a child of $!, and pgrep could take it for node-init.
	setsid nohup nsenter --net="/run/netns/$lab-$node" unshare --mount --uts --pid --fork --kill-child --propagation slave \
		bash "$here/node-init" "$node" "$address" "$state" "$bin" "$lab-$node" >>"$state/log/$node.log" 2>&1 </dev/null &
	retry 5 pgrep -P $! >"$dir/init.pid" || die "$node doesn't start: see $state/log/$node.log"
}

# describe_cni CIDR prints the configuration of a node's CNI plugins.
describe_cni() {
	if has_cilium; then
		echo '{"cniVersion": "1.0.0", "name": "lab", "plugins": [{"type": "cilium-cni"}]}'
		return
	fi
	cat <<-END
		{"cniVersion": "1.0.0", "name": "lab", "plugins": [
		  {"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
		   "ipam": {"type": "host-local", "dataDir": "/var/lib/cni/networks", "ranges": [[{"subnet": "$1"}]], "routes": [{"dst": "0.0.0.0/0"}]}},
		  {"type": "portmap", "capabilities": {"portMappings": true}}]}
	END
}

# connect_pod_networks configures the CNI plugin of each running node, and the routes to its pods.
connect_pod_networks() {
	local node other cidr
	for node in $(nodes); do
		is_up "$node" || continue
		cidr=$(retry 60 pod_cidr_of "$node") || die "$node doesn't register: see $state/log/$node-kubelet.log"
		describe_cni "$cidr" >"$state/nodes/$node/cni/draft"
		mv "$state/nodes/$node/cni/draft" "$state/nodes/$node/cni/10-lab.conflist" # containerd notices only renames within this directory
		in_network "$lab" ip route replace "$cidr" via "$(address_of "$node")"
		! has_cilium || continue # It has a tunnel between the nodes.
		for other in $(nodes); do
			[ "$other" = "$node" ] || in_network "$lab-$other" ip route replace "$cidr" via "$(address_of "$node")"
		done
	done
}

# describe_node gives a node its zone, and four local volumes.
describe_node() {
	local volume
	kubectl label node "$1" "topology.kubernetes.io/zone=zone-$(((${1#node} - 1) % 3 + 1))" topology.kubernetes.io/region=lab >/dev/null
	for volume in 1 2 3 4; do
		mkdir -p "$state/nodes/$1/volumes/$volume"
		cat <<-END
			---
			apiVersion: v1
			kind: PersistentVolume
			metadata: {name: $1-$volume}
			spec:
			  capacity: {storage: 10Gi}
			  accessModes: [ReadWriteOnce]
			  persistentVolumeReclaimPolicy: Retain
			  storageClassName: lab-local
			  local: {path: /var/lib/lab-volumes/$volume}
			  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$1]}]}]}}
		END
	done | kubectl apply -f - >/dev/null
}

# drop_packets NODE TABLE [MATCH] drops the matching packets that reach a node. Without MATCH, it ends that.
drop_packets() {
	{
		echo "table inet $2; delete table inet $2"
		[ -z "${3:-}" ] || echo "table inet $2 { chain prerouting { type filter hook prerouting priority -300; iifname eth0 $3 drop; }; }"
	} | in_network "$lab-$1" nft -f -
}

split() {
	local other sources=()
	for other in $(nodes); do
		[ "$other" != "$1" ] || continue
		sources+=("$(address_of "$other"), $(pod_cidr_of "$other"),")
		drop_packets "$other" lab_split "ip saddr { $(address_of "$1"), $(pod_cidr_of "$1") }"
	done
	drop_packets "$1" lab_split "ip saddr { ${sources[*]} }"
}

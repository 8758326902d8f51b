# A part of ./lab. The control plane runs in the network namespace "lab", on the bridge that joins the nodes.

api_server=https://10.77.0.1:6443
pki=$state/pki

# daemon NAME COMMAND... runs a command in the background.
daemon() {
	setsid nohup "${@:2}" >>"$state/log/$1.log" 2>&1 </dev/null &
	echo $! >"$state/run/$1.pid"
}

daemon_in_lab() { daemon "$1" nsenter --net="/run/netns/$lab" "${@:2}"; }

# write_kubeconfig FILE TOKEN SERVER
write_kubeconfig() {
	cat >"$1" <<-END
		apiVersion: v1
		kind: Config
		clusters: [{name: lab, cluster: {server: "$3", certificate-authority: "$pki/ca.crt"}}]
		users: [{name: user, user: {token: "$2"}}]
		contexts: [{name: lab, context: {cluster: lab, user: user}}]
		current-context: lab
	END
}

# issue_certificate NAME SUBJECT OPTION...
issue_certificate() {
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -keyout "$pki/$1.key" -out "$pki/$1.crt" -subj "/CN=$2" "${@:3}" 2>>"$state/log/lab.log"
}

# The tokens are no secrets, because the API server listens only in the lab's network and on loopback.
write_credentials() {
	local signed=(-CA "$pki/ca.crt" -CAkey "$pki/ca.key" -addext basicConstraints=CA:FALSE) user node
	mkdir -p "$pki"
	issue_certificate ca lab-ca -addext keyUsage=critical,keyCertSign,cRLSign
	issue_certificate front-proxy front-proxy "${signed[@]}" -addext extendedKeyUsage=clientAuth
	issue_certificate apiserver kube-apiserver "${signed[@]}" -addext \
		subjectAltName=IP:127.0.0.1,IP:10.77.0.1,IP:10.96.0.1,DNS:localhost,DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local
	openssl genrsa -out "$pki/sa.key" 2048 2>>"$state/log/lab.log"
	{
		for user in admin dns; do echo "$user,$user,$user,system:masters"; done
		for user in controller-manager scheduler proxy; do echo "$user,system:kube-$user,$user"; done
		for node in node{1..64}; do echo "$node,system:node:$node,$node,system:nodes"; done
	} >"$pki/tokens.csv"
	write_kubeconfig "$state/kubeconfig" admin "https://127.0.0.1:$api_port"
	for user in admin controller-manager scheduler proxy dns; do write_kubeconfig "$pki/$user.kubeconfig" $user $api_server; done
}

start_api_server() {
	daemon_in_lab etcd "$bin/etcd" --data-dir "$state/etcd" --log-level warn --unsafe-no-fsync \
		--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380
	daemon_in_lab apiserver "$bin/kube-apiserver" --etcd-servers http://127.0.0.1:2379 --bind-address 10.77.0.1 --advertise-address 10.77.0.1 \
		--tls-cert-file "$pki/apiserver.crt" --tls-private-key-file "$pki/apiserver.key" --service-cluster-ip-range 10.96.0.0/16 \
		--service-account-issuer https://kubernetes.default.svc.cluster.local --service-account-key-file "$pki/sa.key" --service-account-signing-key-file "$pki/sa.key" \
		--token-auth-file "$pki/tokens.csv" --client-ca-file "$pki/ca.crt" --authorization-mode Node,RBAC --allow-privileged \
		--requestheader-client-ca-file "$pki/ca.crt" --requestheader-allowed-names front-proxy --requestheader-username-headers X-Remote-User \
		--requestheader-group-headers X-Remote-Group --requestheader-extra-headers-prefix X-Remote-Extra- \
		--proxy-client-cert-file "$pki/front-proxy.crt" --proxy-client-key-file "$pki/front-proxy.key" \
		--enable-aggregator-routing --kubelet-preferred-address-types InternalIP
	# These two bring the API to the loopback of this machine.
	daemon_in_lab api-inside socat "UNIX-LISTEN:$state/run/api.sock,fork,reuseaddr" TCP:10.77.0.1:6443
	daemon api-outside socat "TCP-LISTEN:$api_port,bind=127.0.0.1,fork,reuseaddr" "UNIX-CONNECT:$state/run/api.sock"
	retry 90 kubectl get --raw /readyz >/dev/null 2>&1 || die "the API server doesn't start: see $state/log/apiserver.log"
}

start_control_plane() {
	ip netns add "$lab"
	# Without a MAC address of its own, a bridge takes the lowest one of its ports. A new node could change it, and cut
	# the others off until their ARP entries expire.
	in_network "$lab" ip -batch - <<-END
		link set lo up
		link add br0 address 02:00:0a:4d:00:01 type bridge
		addr add 10.77.0.1/24 dev br0
		link set br0 up
	END
	in_network "$lab" sysctl -qw net.ipv4.ip_forward=1
	write_credentials
	start_api_server
	daemon_in_lab controller-manager "$bin/kube-controller-manager" --kubeconfig "$pki/controller-manager.kubeconfig" --leader-elect=false \
		--service-account-private-key-file "$pki/sa.key" --root-ca-file "$pki/ca.crt" --use-service-account-credentials \
		--allocate-node-cidrs --cluster-cidr 10.78.0.0/16 --cluster-signing-cert-file "$pki/ca.crt" --cluster-signing-key-file "$pki/ca.key"
	daemon_in_lab scheduler "$bin/kube-scheduler" --kubeconfig "$pki/scheduler.kubeconfig" --leader-elect=false
	cat >"$state/Corefile" <<-END
		.:53 {
		  bind 10.77.0.1
		  errors
		  kubernetes cluster.local in-addr.arpa {
		    kubeconfig $pki/dns.kubeconfig
		    ttl 5
		  }
		  cache 5
		}
	END
	daemon_in_lab coredns "$bin/coredns" -conf "$state/Corefile"
	kubectl apply -f - >/dev/null <<-END
		apiVersion: storage.k8s.io/v1
		kind: StorageClass
		metadata: {name: lab-local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
		provisioner: kubernetes.io/no-provisioner
		volumeBindingMode: WaitForFirstConsumer
	END
}

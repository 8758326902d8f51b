# A part of ./lab. It builds the programs and images once, and keeps them in $cache.

repository=$here/../..
kube_version=$(sed -n 's|^\tk8s.io/kubernetes v||p' "$repository/hack/kube/go.mod")
etcd_version=$(sed -n 's|^\tgo.etcd.io/etcd/server/v3 ||p' "$repository/go.mod")

# install_packages PROGRAM:PACKAGE... installs the packages whose programs are missing.
install_packages() {
	local need=() program
	for program; do
		PATH=$PATH:/usr/sbin command -v "${program%:*}" >/dev/null || dpkg -s "${program#*:}" >/dev/null 2>&1 || need+=("${program#*:}")
	done
	[ ${#need[@]} != 0 ] || return 0
	say "installing ${need[*]}"
	apt-get update -qq >/dev/null
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "${need[@]}" >/dev/null
}

# compile NAME DIRECTORY ARGUMENT... builds a program, unless it exists.
compile() {
	[ -x "$cache/bin/$1" ] || "$repository/hack/build" "$1" -C "$2" -o "$cache/bin/$1" "${@:3}"
}

# make_image FILE NAME ENTRYPOINT SOURCE=DESTINATION...
make_image() {
	[ -s "$cache/$1" ] || "$cache/bin/mkimage" -o "$cache/$1" -t "$2" -entrypoint "$3" "${@:4}"
}

build() {
	local version=k8s.io/component-base/version minor=${kube_version#1.} program busybox
	install_packages runc:runc ip:iproute2 nft:nftables iptables:iptables conntrack:conntrack socat:socat openssl:openssl \
		/usr/lib/cni/bridge:containernetworking-plugins busybox-static:busybox-static
	mkdir -p "$cache/bin"
	compile "kube-$kube_version" "$repository/hack/kube" -tags lab \
		-ldflags "-s -w -X $version.gitVersion=v$kube_version -X $version.gitMajor=1 -X $version.gitMinor=${minor%.*}" .
	for program in kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet kubectl; do
		ln -sf "kube-$kube_version" "$cache/bin/$program"
	done
	compile etcd "$repository" go.etcd.io/etcd/server/v3
	compile etcdctl "$here/programs" go.etcd.io/etcd/etcdctl/v3
	compile helm "$repository/hack/helm" helm.sh/helm/v4/cmd/helm
	compile pause "$here/pause"
	compile mkimage "$repository" ./hack/image
	for program in containerd containerd-shim-runc-v2 ctr; do
		compile $program "$here/programs" github.com/containerd/containerd/v2/cmd/$program
	done
	compile coredns "$here/programs" ./coredns

	mapfile -t busybox < <(/bin/busybox --list | sed 's|^|/bin/busybox=/bin/|')
	make_image base.tar lab/pause:1 /pause "$cache/bin/pause=/pause"
	make_image busybox.tar busybox:stable /bin/sh "${busybox[@]}"
	make_image etcd.tar "$(sed -n '/^etcd:/,/^[a-z]/s/^ *repository: //p' "$repository/charts/rollcall/values.yaml"):$etcd_version" /usr/local/bin/etcd \
		"$cache/bin/etcd=/usr/local/bin/etcd" "$cache/bin/etcdctl=/usr/local/bin/etcdctl" /bin/busybox=/bin/sh
	[ -z "$older" ] || install_older
	! has_cilium || build_cilium
}

install_older() {
	[ ! -x "$bin/kubelet" ] || return 0
	say "installing Kubernetes $older"
	micromamba create -qy -p "$cache/kube-$older" -c conda-forge "kubernetes-server=$older" "kubernetes-node=$older" >/dev/null
	mkdir -p "$bin"
	ln -sf "$cache"/bin/* "$bin/"
	ln -sf "$cache/kube-$older"/bin/{kube-apiserver,kube-controller-manager,kube-scheduler,kube-proxy,kubelet} "$bin/"
}

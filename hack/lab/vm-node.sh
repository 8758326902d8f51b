# A part of ./lab. One node can be a virtual machine. Its systemd runs ./vm-node-init, from a second disk.

is_vm() { [ -f "$state/nodes/$1/disk" ]; }

# refuse_vm NODE REASON ends the command if the node is the virtual machine.
refuse_vm() { ! is_vm "$1" || die "$1 is a virtual machine, so \"lab $command\" doesn't work for it: $2"; }

# run_on_vm NODE COMMAND...
run_on_vm() {
	local dir=$state/nodes/$1 words=("${@:2}")
	in_network "$lab" ssh -F /dev/null -i "$dir/key" -o "UserKnownHostsFile=$dir/known_hosts" -o StrictHostKeyChecking=accept-new \
		-o BatchMode=yes -o ConnectTimeout=60 -o LogLevel=ERROR "root@$(address_of "$1")" "${words[*]@Q}"
}

add_vm() {
	local node
	[ -d "$state/run" ] || die "no lab is up. Start one with: $0 up"
	! has_cilium || die "the virtual machine can't run Cilium. Start the lab without LAB_NETWORK"
	[ -z "$older" ] || die "the virtual machine can't run Kubernetes $older. Start the lab without LAB_KUBE"
	for node in $(nodes); do
		! is_vm "$node" || die "the lab has a virtual machine already: $node"
	done
	node=node$(($(nodes | wc -l) + 1))
	install_packages ssh:openssh-client
	prepare_machine vm-node-root /etc/rc.local $'#!/bin/sh\nmount /dev/vdb /mnt && exec bash /mnt/command' \
		systemd-sysv,dbus,openssh-server,containernetworking-plugins
	say "starting $node, which takes minutes"
	write_vm_disk "$node"
	boot_vm "$node"
	retry 600 has_vm_registered "$node" || die "$node doesn't register: see $state/log/$node.log"
	connect_pod_networks
	run_on_vm "$node" sh -c 'cd /etc/cni/net.d && cat >draft && mv draft 10-lab.conflist' <"$state/nodes/$node/cni/10-lab.conflist"
	describe_node "$node"
	load_into "$node" "$cache"/{base,busybox}.tar
	kubectl wait --for=condition=Ready "node/$node" --timeout=300s >/dev/null 2>>"$state/log/lab.log" || die "$node isn't ready: see $state/log/$node.log"
	say "$node is ready"
}

# write_vm_disk NODE writes the second disk. Its directory state has the part of $state that the node needs.
write_vm_disk() {
	local node=$1 dir=$state/nodes/$1 tree=$state/nodes/$1/tree command
	mkdir -p "$dir/cni" "$tree"/{bin,state/pki,"state/nodes/$node"}
	configure_node "$node" systemd
	ssh-keygen -q -t ed25519 -N '' -f "$dir/key"
	cp "$dir"/{kubeconfig,containerd.toml,kubelet.yaml,key.pub} "$tree/state/nodes/$node/"
	cp "$pki"/{ca.crt,proxy.kubeconfig} "$tree/state/pki/"
	cp -P "$bin"/{containerd,containerd-shim-runc-v2,ctr,"kube-$kube_version",kubelet,kube-proxy} "$tree/bin/"
	cp "$here/vm-node-init" "$tree/"
	command=(/mnt/vm-node-init "$node" "$(address_of "$node")" "$state")
	echo "exec ${command[*]@Q}" >"$tree/command"
	make_disk "$tree" "$dir/disk"
	rm -r "$tree"
}

# boot_vm NODE starts QEMU, which takes the place of the node's first process.
boot_vm() {
	local dir=$state/nodes/$1 port=port${1#node} cgroup=/sys/fs/cgroup/$lab-$1
	in_network "$lab" ip tuntap add "$port" mode tap
	in_network "$lab" ip link set "$port" master br0 up
	in_network "$lab" "${qemu[@]}" -daemonize -pidfile "$dir/init.pid" -serial "file:$state/log/$1.log" \
		-append "$kernel_arguments net.ifnames=0 systemd.journald.forward_to_console=1 systemd.mask=serial-getty@ttyS0.service" \
		-drive "file=$dir/disk,format=raw,if=virtio,cache=unsafe" -nic "tap,ifname=$port,script=no,downscript=no,model=virtio-net-pci"
	# With cgroups v2, only a cgroup without controllers for children can have processes.
	create_cgroup "$1"
	[ -d "$cgroup" ] || cgroup=/sys/fs/cgroup/cpu/$lab-$1
	mkdir "$cgroup/qemu"
	init_pid "$1" >"$cgroup/qemu/cgroup.procs"
}

has_vm_registered() {
	is_up "$1" || die "$1 has stopped: see $state/log/$1.log"
	sleep 2 # Each look takes processor time from the machine that starts.
	pod_cidr_of "$1" >/dev/null
}

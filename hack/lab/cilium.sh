# A part of ./lab. With LAB_NETWORK, Cilium takes the place of the bridge plugin. ./cilium-agent runs it on a node.

cilium_module=github.com/cilium/cilium
cilium_version=1.20.5
cilium_build=$cache/cilium-$cilium_version

has_cilium() { [ "$network" != bridge ]; }
cilium_source() { go list -C "$cilium_build" -m -f '{{.Dir}}' $cilium_module; }

# build_cilium needs a module of its own, because `go install` refuses one that replaces a dependency.
build_cilium() {
	install_packages clang-19:clang-19 llc-19:llvm-19 ipset:ipset
	if [ ! -x "$cilium_build/daemon" ]; then
		say "building Cilium, which takes about 15 minutes"
		mkdir -p "$cilium_build"
		[ -f "$cilium_build/go.mod" ] || go -C "$cilium_build" mod init lab/cilium
		go get -C "$cilium_build" "$cilium_module@v$cilium_version"
		"$repository/hack/build" Cilium -C "$cilium_build" -mod=mod -tags osusergo,ipam_provider_operator -o . \
			-ldflags "-s -w -X $cilium_module/pkg/version.ciliumVersion=$cilium_version" $cilium_module/{plugins/cilium-cni,operator,daemon}
	fi
	ln -sf "$cilium_build/daemon" "$bin/cilium-agent"
	ln -sf "$cilium_build/operator" "$bin/cilium-operator-generic" # It reads its variant from its name.
	ln -sf "$cilium_build/cilium-cni" "$bin/"
}

# configure_cilium writes the settings of Cilium's own chart to one file each, as a volume of its ConfigMap would.
configure_cilium() {
	local key value values=(
		ipam.mode=kubernetes cni.customConf=true
		# The lab has no Envoy, and no processor to spare.
		l7Proxy=false envoy.enabled=false hubble.enabled=false healthChecking=false endpointHealthChecking.enabled=false
		# The operator would look for pods of the agents.
		operator.setNodeTaints=false operator.setNodeNetworkStatus=false operator.unmanagedPodWatcher.restart=false
	)
	[ "$network" = cilium ] || values+=(kubeProxyReplacement=true)
	mkdir -p "$state/cilium/config"
	cp -r "$(cilium_source)/bpf" "$state/cilium/"
	"$bin/helm" template cilium "$(cilium_source)/install/kubernetes/cilium" -n kube-system -s templates/cilium-configmap.yaml "${values[@]/#/--set=}" |
		kubectl apply -f - -o go-template='{{range $key, $value := .data}}{{printf "%s\x00%s\x00" $key $value}}{{end}}' |
		while IFS= read -rd '' key && IFS= read -rd '' value; do printf %s "$value" >"$state/cilium/config/$key"; done
}

# The operator runs beside the control plane, so that it outlasts any node.
start_cilium() {
	configure_cilium
	daemon_in_lab cilium-operator env CILIUM_K8S_NAMESPACE=kube-system "$bin/cilium-operator-generic" \
		--config-dir "$state/cilium/config" --k8s-kubeconfig-path "$pki/admin.kubeconfig"
}

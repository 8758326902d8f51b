package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"testing"
	"text/template"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/test/crowd"
)

// The tests use three kinds of heartbeat clients, each in a pod of its own:
//
//   - clients of Rollcall's Go SDK
//   - mosquitto_sub, half of them with MQTT 5 and half with 3.1.1
//   - Eclipse Paho, for the test in which one server has all clients. 500 processes of mosquitto_sub
//     would need more CPU than the servers.
const (
	clientsNamespace, clientsPresence = "im", "apps"

	sdkPodName, sdkClientCount                    = "crowd", 960
	mosquittoPodName, mosquittoClientCount        = "mosquitto", 40
	pahoPodName, pahoClientCount                  = "patient", 500
	idlePodName                                   = "idle"
	sdkIntervalSeconds, mosquittoKeepAliveSeconds = 5, 10
	pahoKeepAliveSeconds                          = 60
)

// heartbeatClients manages the pods of heartbeat clients.
type heartbeatClients struct {
	env *testEnv
	// wantOnline is the number of clients that should be online.
	wantOnline int
	// ignoreRedirects is true if the clients ignore the server that Rollcall sends them to, and use the
	// Service instead. Then only about a third of the clients that should return to a server arrive there.
	// With 500 clients, that is about 55 of 167.
	ignoreRedirects bool
}

var clientPodsTemplate = template.Must(template.New("people").Parse(`
apiVersion: v1
kind: Namespace
metadata: {name: {{.Namespace}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: servers-authority, namespace: {{.Namespace}}}
data: {ca.crt: {{printf "%q" .Authority}}}
---
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: {{.Presence}}, namespace: {{.Namespace}}}
spec: {clients: {interval: {min: 1s, max: 2m}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: client, namespace: {{.Namespace}}}
rules: [{apiGroups: [rollcall.dev], resources: [presences/clients], verbs: [connect, watch, impersonate]}] # each pod runs many clients
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: clients, namespace: {{.Namespace}}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: client}
subjects: [{kind: Group, apiGroup: rbac.authorization.k8s.io, name: "system:serviceaccounts:{{.Namespace}}"}]
{{- range .Pods}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{.Name}}, namespace: {{$.Namespace}}}
---
apiVersion: v1
kind: Pod
metadata: {name: {{.Name}}, namespace: {{$.Namespace}}, labels: {app: {{.Name}}}}
spec:
  serviceAccountName: {{.Name}}
  enableServiceLinks: false
  terminationGracePeriodSeconds: 5
  nodeSelector: {kubernetes.io/hostname: {{$.Node}}}
  # The pod must stay on its node, whatever taints the node gets.
  tolerations: [{operator: Exists}]
  {{- if .Script}}
  # mosquitto_sub has no connect timeout. The kernel's limit is more than two minutes, so a client
  # that connects to a failed server would go offline. With three retries, the limit is 4 to 15 s,
  # as in most client libraries.
  initContainers:
    - name: connects-have-a-limit
      image: {{.Image}}
      imagePullPolicy: IfNotPresent
      command: [/bin/sh, -c, "echo 3 >/proc/sys/net/ipv4/tcp_syn_retries"]
      securityContext: {privileged: true}
  {{- end}}
  containers:
    - name: clients
      image: {{.Image}}
      imagePullPolicy: IfNotPresent
      {{- if .Script}}
      command: [/bin/sh, -c, {{printf "%q" .Script}}]
      {{- else}}
      args: {{.Args}}
      {{- end}}
      # Real clients have computers of their own. These must not be the first to lack CPU time.
      # Hundreds of clients in one process need a larger share of a busy node than a few.
      resources: {requests: {cpu: {{if gt .Count 100}}500m{{else}}100m{{end}}}}
      volumeMounts:
        - {name: authority, mountPath: /etc/rollcall/tls, readOnly: true}
        - {name: token, mountPath: /var/run/rollcall, readOnly: true}
  # Look up the servers' full name directly, without the cluster's search domains.
  dnsConfig: {options: [{name: ndots, value: "2"}]}
  volumes:
    - name: authority
      configMap: {name: servers-authority}
    - name: token
      projected:
        sources: [{serviceAccountToken: {audience: rollcall, path: token, expirationSeconds: 86400}}]
{{- end}}
`))

// mosquittoScript is a shell script that runs one process of mosquitto_sub for each client. It starts
// twenty per second. If a process exits, the script logs this and restarts the process after a
// second, as a service manager would.
const mosquittoScript = `host=%s i=0
while [ $i -lt %d ]; do
	[ $((i %% 20)) != 0 ] || sleep 1
	version=mqttv5
	[ $((i %% 2)) = 0 ] || version=mqttv311
	while :; do
		read -r token </var/run/rollcall/token
		mosquitto_sub -V $version -h ${host%%:*} -p ${host##*:} --cafile /etc/rollcall/tls/ca.crt \
			-i %s-$i -u %s -P "$token" -k %d -t "\$rollcall/presence/%[4]s/%[3]s-$i" >/dev/null
		echo "$i ended with $?"
		sleep 1
	done &
	i=$((i+1))
done
wait`

// clientPod is a pod with Count clients. Their client IDs begin with the pod's name.
type clientPod struct {
	Count               int
	Name, Image, Script string
	Args                string // the container's arguments as a JSON list; empty if Script is set
}

// serversServiceAddress is the address of the Service that clients connect to first.
const serversServiceAddress = releaseName + "." + rollcallNamespace + ".svc.cluster.local:8883"

// sdkPod returns a pod with clients of the Go SDK.
func sdkPod(name string, count int) clientPod {
	args, err := json.Marshal([]string{
		fmt.Sprintf("--count=%d", count), "--prefix=" + name, "--presence=" + clientsNamespace + "/" + clientsPresence,
		"--servers=" + serversServiceAddress, "--tls-ca=/etc/rollcall/tls/ca.crt", "--token-file=/var/run/rollcall/token",
		fmt.Sprintf("--interval=%ds", sdkIntervalSeconds), "--start-rate=200",
	})
	if err != nil {
		panic(err) // encoding strings as JSON can't fail
	}
	return clientPod{Count: count, Name: name, Image: *crowdImage, Args: string(args)}
}

// mosquittoPod returns a pod of mosquitto_sub clients. The keepalive is in seconds.
func mosquittoPod(name string, count, keepalive int) clientPod {
	return clientPod{Count: count, Name: name, Image: *mosquittoImage, Script: fmt.Sprintf(mosquittoScript, serversServiceAddress, count, name, clientsNamespace+"/"+clientsPresence, keepalive)}
}

// pahoPod returns a pod of Eclipse Paho clients, which only subscribe and wait.
func pahoPod(name string, count, keepalive int) clientPod {
	return clientPod{Count: count, Name: name, Image: *serviceImage, Args: fmt.Sprintf(
		`[wait, -address=%s, -name=%s, -user=%s/%s, "-count=%d", "-keepalive=%d"]`, serversServiceAddress, name, clientsNamespace, clientsPresence, count, keepalive)}
}

// idlePod returns a pod without clients. It keeps the image of pahoPod in use, because the kubelet
// deletes unused images when its disk is 85 % full.
func idlePod() clientPod { return clientPod{Name: idlePodName, Image: *serviceImage, Args: "[serve]"} }

// startPods creates pods of clients on a node, and waits until they run.
func (p *heartbeatClients) startPods(ctx context.Context, node string, pods ...clientPod) error {
	secret, err := p.env.kube.CoreV1().Secrets(rollcallNamespace).Get(ctx, releaseName+"-server-tls", metav1.GetOptions{})
	if err != nil {
		return err
	}
	var b bytes.Buffer
	if err := clientPodsTemplate.Execute(&b, map[string]any{
		"Namespace": clientsNamespace, "Presence": clientsPresence, "Authority": string(secret.Data["ca.crt"]), "Node": node, "Pods": pods,
	}); err != nil {
		return err
	}
	for _, pod := range pods {
		p.wantOnline += pod.Count
	}
	if err := p.env.applyManifest(ctx, b.String()); err != nil {
		return err
	}
	for _, pod := range pods {
		if err := poll(ctx, "pod "+pod.Name+" to run", 2*time.Minute, func() (bool, error) {
			found, err := p.env.kube.CoreV1().Pods(clientsNamespace).Get(ctx, pod.Name, metav1.GetOptions{})
			if err != nil {
				return false, err
			}
			return found.Status.Phase == corev1.PodRunning, fmt.Errorf("its containers are %+v", found.Status.ContainerStatuses)
		}); err != nil {
			return err
		}
	}
	return nil
}

// deletePods deletes the pods of clients, and waits until all clients are offline in etcd.
func (p *heartbeatClients) deletePods(t *testing.T) {
	t.Helper()
	pods := p.env.kube.CoreV1().Pods(clientsNamespace)
	if err := pods.DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "app!=" + idlePodName}); err != nil {
		t.Fatal(err)
	}
	p.wantOnline, p.ignoreRedirects = 0, false
	if err := poll(t.Context(), "the clients to be gone", time.Minute, func() (bool, error) {
		n := p.env.sessions.onlineCount("")
		return n == 0, fmt.Errorf("%d clients are still online in etcd", n)
	}); err != nil {
		t.Fatal(err)
	}
}

// countSDKEvents counts the events that the SDK clients in a pod have logged since from. The keys are the
// kinds of events, such as "Moved". For "Moved" there is also a key with the reason: "Moved late".
func (p *heartbeatClients) countSDKEvents(ctx context.Context, pod string, from time.Time) (map[string]int, error) {
	since := metav1.NewTime(from)
	logs, err := p.env.kube.CoreV1().Pods(clientsNamespace).GetLogs(pod, &corev1.PodLogOptions{SinceTime: &since}).Stream(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the clients' log: %w", err)
	}
	defer logs.Close()
	counts := map[string]int{}
	lines := bufio.NewReader(logs)
	for {
		text, err := lines.ReadBytes('\n')
		var l crowd.Line
		if json.Unmarshal(text, &l) == nil && l.Client != "" && !l.At.Before(from) {
			counts[string(l.Kind)]++
			if l.Kind == "Moved" {
				counts["Moved "+l.Reason]++
			}
		}
		if err == io.EOF {
			return counts, nil
		}
		if err != nil {
			return nil, fmt.Errorf("reading the clients' log: %w", err)
		}
	}
}

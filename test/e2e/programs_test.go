package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// hostPrograms makes shell commands that run the servers of test/e2e/programs with this machine's programs.
type hostPrograms struct {
	t   *testing.T
	dir string
}

// requireHostPrograms skips the test without a lab. Only a lab's nodes have the files of this machine.
func (env *testEnv) requireHostPrograms(t *testing.T) hostPrograms {
	t.Helper()
	requireServiceImage(t)
	env.requireFaultInjector(t)
	p := hostPrograms{t, filepath.Join(env.repoRoot, "bin", "e2e-programs")}
	if _, err := os.Stat(p.dir); err != nil {
		t.Fatalf("run test/e2e/programs/build first: %v", err)
	}
	return p
}

// executablePath returns the absolute path of a program, because pods don't have this machine's PATH.
func (p hostPrograms) executablePath(name string) string {
	p.t.Helper()
	for _, file := range []string{name, "/usr/sbin/" + name} {
		if path, err := exec.LookPath(file); err == nil {
			return shellQuote(path)
		}
	}
	p.t.Fatalf("%s is not installed. Run test/e2e/programs/build", name)
	return ""
}

func (p hostPrograms) filePath(name string) string { return shellQuote(filepath.Join(p.dir, name)) }

func shellQuote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }

// nodeJSCommand returns the command for a Node.js server. Each request occupies its event loop for
// requestCost.
func (p hostPrograms) nodeJSCommand(requestCost time.Duration) string {
	return fmt.Sprintf("exec %s %s 8080 8081 %d", p.executablePath("node"), p.filePath("server.js"), requestCost.Milliseconds())
}

func (p hostPrograms) gunicornCommand() string {
	return fmt.Sprintf("PYTHONDONTWRITEBYTECODE=1 exec %s --chdir %s --bind 0.0.0.0:8080 --workers 2 --worker-tmp-dir /dev/shm reports:application",
		p.executablePath("gunicorn"), p.filePath(""))
}

func (p hostPrograms) nginxCommand() string { return p.nginxCommandWith("nginx.conf") }

// nginxCommandWith returns the command for nginx. config is the name of its configuration file.
func (p hostPrograms) nginxCommandWith(config string) string {
	return fmt.Sprintf(`exec %s -e stderr -c %s -g "pid /dev/shm/$HOSTNAME.pid;"`, p.executablePath("nginx"), p.filePath(config))
}

// javaCommand returns the command for a Java server whose full garbage collection needs the given CPU time.
func (p hostPrograms) javaCommand(gcTime time.Duration) string {
	// In a chroot, the JVM can't find its cgroup, and all pods share /tmp. Without nodelay, each answer on a
	// kept-alive connection waits for an acknowledgement. The server would close idle connections after 30 s.
	const flags = "-XX:-UseContainerSupport -XX:-UsePerfData -Dsun.net.httpserver.nodelay=true -Dsun.net.httpserver.idleInterval=3600"
	return fmt.Sprintf("exec %s %s -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xms1g -Xmx1g -Xlog:gc -cp %s Server %d",
		p.executablePath("java"), flags, p.filePath(""), gcTime.Milliseconds())
}

// haproxyCommand returns the command for HAProxy in front of three pods. config is the name of its
// configuration file.
func (p hostPrograms) haproxyCommand(config string, pods []corev1.Pod) string {
	var env strings.Builder
	for i := range pods {
		fmt.Fprintf(&env, "SERVER_%d=%s:8080 ", i, pods[i].Status.PodIP)
	}
	return fmt.Sprintf("%sexec %s -db -f %s", env.String(), p.executablePath("haproxy"), p.filePath(config))
}

// installWithTimeline installs Rollcall as the README does, while the pods of the namespace ns start. It also
// starts the timeline. values are more arguments for helm.
func (env *testEnv) installWithTimeline(t *testing.T, ns string, values ...string) {
	t.Helper()
	env.isSmallProfile = true
	env.installChart(t, append([]string{"--set", "profile=small"}, values...)...)
	watchCtx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	env.timeline = startTimeline(watchCtx, env)
	t.Cleanup(func() { // This cleanup removes the load before Rollcall is uninstalled, which makes the uninstall quicker.
		stop()
		ctx, cancel := cleanupContext(t)
		defer cancel()
		env.saveArtifactsOnFailure(t, ns)
		if *keepOnFailure && t.Failed() {
			return
		}
		if _, err := env.runCommand(ctx, "", env.kubectl, "delete", "namespace", ns, "--wait=false"); err != nil {
			t.Error(err)
		}
	})
}

// saveArtifactsOnFailure writes the objects of a namespace, and the logs of its pods and Rollcall's, into files.
func (env *testEnv) saveArtifactsOnFailure(t *testing.T, ns string) {
	if !t.Failed() {
		return
	}
	ctx, cancel := cleanupContext(t)
	defer cancel()
	s := &faultScenario{testEnv: env, t: t, name: ns}
	s.saveAllLogs()
	objects, err := s.runCommand(ctx, "", s.kubectl, "get", "presences,failovers,endpointslices,pods,events", "--namespace", ns, "--output=yaml")
	pods, listErr := s.kube.CoreV1().Pods(ns).List(ctx, metav1.ListOptions{})
	if listErr == nil {
		s.savePodLogs(ctx, pods.Items)
	}
	if err := errors.Join(err, listErr, os.WriteFile(filepath.Join(*outputDir, s.name+".yaml"), []byte(objects), 0o644)); err != nil {
		s.t.Log(err)
	}
	s.t.Logf("The objects and logs are in %s", filepath.Join(*outputDir, s.name+".*"))
}

// waitUntilInService waits until Rollcall would act on a failure of this service, and all its pods get new connections.
func (s *testService) waitUntilInService(ctx context.Context) error {
	return poll(ctx, "Rollcall to watch all pods of "+s.Name+" in service", 2*time.Minute, func() (bool, error) {
		p, err := s.getPresence(ctx)
		if err != nil {
			return false, err
		}
		for _, want := range []string{v1alpha1.ConditionReady, v1alpha1.ConditionDiverted, v1alpha1.ConditionKernelAsked} {
			if !meta.IsStatusConditionTrue(p.Status.Conditions, want) {
				return false, fmt.Errorf("the condition %s is %+v", want, meta.FindStatusCondition(p.Status.Conditions, want))
			}
		}
		if int(p.Status.Counts.Alive) != s.Replicas() {
			return false, fmt.Errorf("the Presence counts %+v: %+v", p.Status.Counts, p.Status.NotAlive)
		}
		err = s.checkPodsInService(ctx)
		return err == nil, err
	})
}

// startPostClients starts clients that send POSTs to the Service with the given name. flags are those of `service post`.
func (s *testService) startPostClients(t *testing.T, serviceName string, flags ...string) {
	t.Helper()
	if err := s.applyManifest(t.Context(), s.podManifest(s.clientsPodName(), append([]string{"post", "-address", serviceName + ":8080"}, flags...)...)); err != nil {
		t.Fatal(err)
	}
}

// waitForFirstAnswer waits until the clients have had an answer.
func (s *testService) waitForFirstAnswer(t *testing.T) {
	t.Helper()
	if err := poll(t.Context(), "the clients of "+s.Name+" to get answers", 2*time.Minute, func() (bool, error) {
		all, err := s.fetchRequests(t.Context(), time.Time{})
		return len(all.Answered()) > 0, errors.Join(err, fmt.Errorf("the first failures:\n%s", formatRequests(all.Failed())))
	}); err != nil {
		t.Fatal(err)
	}
}

// fetchRequests returns the clients' requests that have ended since the given time, or still wait.
func (s *testService) fetchRequests(ctx context.Context, since time.Time) (all service.Requests, err error) {
	raw, err := s.kube.CoreV1().RESTClient().Get().Namespace(s.Namespace).Resource("pods").Name(s.clientsPodName()+":8081").SubResource("proxy").
		Suffix("requests").Param("since", since.UTC().Format(time.RFC3339Nano)).DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(raw, &all)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the requests of %s: %w", s.clientsPodName(), err)
	}
	return all, nil
}

// formatRequests describes the first requests, one per line.
func formatRequests(all service.Requests) string {
	const maxListed = 30
	var b strings.Builder
	for _, r := range all[:min(maxListed, len(all))] {
		fmt.Fprintln(&b, r)
	}
	if len(all) > maxListed {
		fmt.Fprintf(&b, "and %d more\n", len(all)-maxListed)
	}
	return b.String()
}

// victimCandidates returns the pods that aren't on the clients' node.
func (s *testService) victimCandidates(ctx context.Context) ([]corev1.Pod, error) {
	pods, err := s.listPods(ctx)
	if err != nil {
		return nil, err
	}
	if pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return p.Spec.NodeName == s.clientNodeName }); len(pods) == 0 {
		return nil, fmt.Errorf("all pods of %s are on %s", s.Name, s.clientNodeName)
	}
	return pods, nil
}

// reportedPause is a time in which a server does nothing, as the server reports it.
type reportedPause struct {
	Began        time.Time `json:"began"`
	Milliseconds int       `json:"milliseconds"`
}

func (s reportedPause) duration() time.Duration {
	return time.Duration(s.Milliseconds) * time.Millisecond
}

// triggerPause sends a command to the control port of a Node or Java server. pathParts form the path of the
// request.
func (s *testService) triggerPause(ctx context.Context, pod string, pathParts ...string) (reported reportedPause, err error) {
	raw, err := s.kube.CoreV1().RESTClient().Put().Namespace(s.Namespace).Resource("pods").Name(pod + ":8081").SubResource("proxy").Suffix(pathParts...).DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(raw, &reported)
	}
	if err != nil {
		return reportedPause{}, fmt.Errorf("sending the command %q to %s: %w", strings.Join(pathParts, " "), pod, err)
	}
	return reported, nil
}

// blockEventLoop makes a Node server pause. It returns when the pause begins.
func (s *testService) blockEventLoop(ctx context.Context, pod string, duration time.Duration) (reportedPause, error) {
	return s.triggerPause(ctx, pod, "pause", fmt.Sprint(duration.Milliseconds()))
}

// inParallel calls f for 0 to n-1 at the same time.
func inParallel(n int, f func(i int) error) error {
	ended := make(chan error)
	for i := range n {
		go func() { ended <- f(i) }()
	}
	var errs []error
	for range n {
		errs = append(errs, <-ended)
	}
	return errors.Join(errs...)
}

// saveTimeline writes the timeline into a file. After a failure, it also logs it.
func (env *testEnv) saveTimeline(t *testing.T, name string, from time.Time) {
	t.Helper()
	text := fmt.Sprintf("The timeline begins at %s.\n%s", timeOfDay(from), env.timeline.text(from))
	if err := os.WriteFile(filepath.Join(*outputDir, name+".txt"), []byte(text), 0o644); err != nil {
		t.Error(err)
	}
	if t.Failed() {
		t.Log(text)
	}
}

// timeOfDay formats a time as the clients' logs do.
func timeOfDay(at time.Time) string { return at.UTC().Format("15:04:05.000") }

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

// programs makes shell commands that run the servers of test/e2e/programs with this machine's programs.
type programs struct {
	t   *testing.T
	dir string
}

// needPrograms skips the test without a lab. Only a lab's nodes have the files of this machine.
func (w *world) needPrograms(t *testing.T) programs {
	t.Helper()
	needService(t)
	w.needFaults(t)
	p := programs{t, filepath.Join(w.root, "bin", "e2e-programs")}
	if _, err := os.Stat(p.dir); err != nil {
		t.Fatalf("run test/e2e/programs/build first: %v", err)
	}
	return p
}

// path returns the absolute path of a program, because pods don't have this machine's PATH.
func (p programs) path(name string) string {
	p.t.Helper()
	for _, file := range []string{name, "/usr/sbin/" + name} {
		if path, err := exec.LookPath(file); err == nil {
			return quoted(path)
		}
	}
	p.t.Fatalf("%s is not installed. Run test/e2e/programs/build", name)
	return ""
}

func (p programs) file(name string) string { return quoted(filepath.Join(p.dir, name)) }

// quoted quotes a word for the shell.
func quoted(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }

// node returns a server whose event loop each request occupies for the time cost.
func (p programs) node(cost time.Duration) string {
	return fmt.Sprintf("exec %s %s 8080 8081 %d", p.path("node"), p.file("server.js"), cost.Milliseconds())
}

func (p programs) gunicorn() string {
	return fmt.Sprintf("PYTHONDONTWRITEBYTECODE=1 exec %s --chdir %s --bind 0.0.0.0:8080 --workers 2 --worker-tmp-dir /dev/shm reports:application",
		p.path("gunicorn"), p.file(""))
}

func (p programs) nginx() string {
	return fmt.Sprintf(`exec %s -e stderr -c %s -g "pid /dev/shm/$HOSTNAME.pid;"`, p.path("nginx"), p.file("nginx.conf"))
}

// java returns a server whose full garbage collection needs the given CPU time.
func (p programs) java(collection time.Duration) string {
	// In a chroot, the JVM can't find its cgroup, and all pods share /tmp. Without nodelay, each answer on a
	// kept-alive connection waits for an acknowledgement. The server would close idle connections after 30 s.
	const flags = "-XX:-UseContainerSupport -XX:-UsePerfData -Dsun.net.httpserver.nodelay=true -Dsun.net.httpserver.idleInterval=3600"
	return fmt.Sprintf("exec %s %s -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xms1g -Xmx1g -Xlog:gc -cp %s Server %d",
		p.path("java"), flags, p.file(""), collection.Milliseconds())
}

// haproxy returns a proxy for three pods. config is the name of its configuration file.
func (p programs) haproxy(config string, pods []corev1.Pod) string {
	var env strings.Builder
	for i := range pods {
		fmt.Fprintf(&env, "SERVER_%d=%s:8080 ", i, pods[i].Status.PodIP)
	}
	return fmt.Sprintf("%sexec %s -db -f %s", env.String(), p.path("haproxy"), p.file(config))
}

// installBeside installs Rollcall as the README does, while the pods of a namespace start. It begins the timeline.
func (w *world) installBeside(t *testing.T, space string) {
	t.Helper()
	w.small = true
	w.installWith(t, "--set", "profile=small")
	watching, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	w.line = follow(watching, w)
	t.Cleanup(func() { // This runs before Rollcall is uninstalled, which is quicker without the load.
		stop()
		ctx, cancel := lasting(t)
		defer cancel()
		w.keepAfterFailure(t, space)
		if *keep && t.Failed() {
			return
		}
		if _, err := w.run(ctx, "", w.kubectl, "delete", "namespace", space, "--wait=false"); err != nil {
			t.Error(err)
		}
	})
}

// keepAfterFailure writes the objects of a namespace, and the logs of its pods and Rollcall's, into files.
func (w *world) keepAfterFailure(t *testing.T, space string) {
	if !t.Failed() {
		return
	}
	ctx, cancel := lasting(t)
	defer cancel()
	s := &scene{world: w, t: t, name: space}
	s.logs()
	objects, err := s.run(ctx, "", s.kubectl, "get", "presences,failovers,endpointslices,pods,events", "--namespace", space, "--output=yaml")
	pods, listErr := s.kube.CoreV1().Pods(space).List(ctx, metav1.ListOptions{})
	if listErr == nil {
		s.keepLogs(ctx, pods.Items)
	}
	if err := errors.Join(err, listErr, os.WriteFile(filepath.Join(*output, s.name+".yaml"), []byte(objects), 0o644)); err != nil {
		s.t.Log(err)
	}
	s.t.Logf("The objects and logs are in %s", filepath.Join(*output, s.name+".*"))
}

// inService waits until Rollcall would act on a failure of this service, and all its pods get new connections.
func (s *served) inService(ctx context.Context) error {
	return poll(ctx, "Rollcall to watch all pods of "+s.Name+" in service", 2*time.Minute, func() (bool, error) {
		p, err := s.presence(ctx)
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
		err = s.takesClients(ctx)
		return err == nil, err
	})
}

// startPosting starts clients that send POSTs to the Service with the given name. flags are those of `service post`.
func (s *served) startPosting(t *testing.T, to string, flags ...string) {
	t.Helper()
	if err := s.apply(t.Context(), s.podWith(s.crowd(), append([]string{"post", "-address", to + ":8080"}, flags...)...)); err != nil {
		t.Fatal(err)
	}
}

// awaitAnswers waits until the clients have had an answer.
func (s *served) awaitAnswers(t *testing.T) {
	t.Helper()
	if err := poll(t.Context(), "the clients of "+s.Name+" to get answers", 2*time.Minute, func() (bool, error) {
		all, err := s.requests(t.Context(), time.Time{})
		return len(all.Answered()) > 0, errors.Join(err, fmt.Errorf("the first failures:\n%s", listed(all.Failed())))
	}); err != nil {
		t.Fatal(err)
	}
}

// requests returns the clients' requests that have ended since the given time, or still wait.
func (s *served) requests(ctx context.Context, since time.Time) (all service.Requests, err error) {
	raw, err := s.kube.CoreV1().RESTClient().Get().Namespace(s.Namespace).Resource("pods").Name(s.crowd()+":8081").SubResource("proxy").
		Suffix("requests").Param("since", since.UTC().Format(time.RFC3339Nano)).DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(raw, &all)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the requests of %s: %w", s.crowd(), err)
	}
	return all, nil
}

// listed describes the first requests, one per line.
func listed(all service.Requests) string {
	const most = 30
	var b strings.Builder
	for _, r := range all[:min(most, len(all))] {
		fmt.Fprintln(&b, r)
	}
	if len(all) > most {
		fmt.Fprintf(&b, "and %d more\n", len(all)-most)
	}
	return b.String()
}

// victims returns the pods that aren't on the clients' node.
func (s *served) victims(ctx context.Context) ([]corev1.Pod, error) {
	pods, err := s.podsOf(ctx)
	if err != nil {
		return nil, err
	}
	if pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return p.Spec.NodeName == s.node }); len(pods) == 0 {
		return nil, fmt.Errorf("all pods of %s are on %s", s.Name, s.node)
	}
	return pods, nil
}

// stall is a time in which a server does nothing, as the server reports it.
type stall struct {
	Began        time.Time `json:"began"`
	Milliseconds int       `json:"milliseconds"`
}

func (s stall) length() time.Duration { return time.Duration(s.Milliseconds) * time.Millisecond }

// stall sends a command to the control port of a Node or Java server. The words are the path of the request.
func (s *served) stall(ctx context.Context, pod string, words ...string) (reported stall, err error) {
	raw, err := s.kube.CoreV1().RESTClient().Put().Namespace(s.Namespace).Resource("pods").Name(pod + ":8081").SubResource("proxy").Suffix(words...).DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(raw, &reported)
	}
	if err != nil {
		return stall{}, fmt.Errorf("sending the command %q to %s: %w", strings.Join(words, " "), pod, err)
	}
	return reported, nil
}

// blockEventLoop makes a Node server pause. It returns when the pause begins.
func (s *served) blockEventLoop(ctx context.Context, pod string, length time.Duration) (stall, error) {
	return s.stall(ctx, pod, "pause", fmt.Sprint(length.Milliseconds()))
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

// keepTimeline writes the timeline into a file. After a failure, it also logs it.
func (w *world) keepTimeline(t *testing.T, name string, from time.Time) {
	t.Helper()
	text := fmt.Sprintf("The timeline begins at %s.\n%s", timeOfDay(from), w.line.text(from))
	if err := os.WriteFile(filepath.Join(*output, name+".txt"), []byte(text), 0o644); err != nil {
		t.Error(err)
	}
	if t.Failed() {
		t.Log(text)
	}
}

// timeOfDay formats a time as the clients' logs do.
func timeOfDay(at time.Time) string { return at.UTC().Format("15:04:05.000") }

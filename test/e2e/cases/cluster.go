package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/test/docs"
	faults "github.com/rollcall-dev/rollcall/test/e2e/fault"
)

const (
	systemNamespace = "rollcall-system"
	// clientNode runs the clients, and has no faults.
	clientNode = "node1"
	// victimNode has the victim, in the cases that must know its node beforehand.
	victimNode = "node2"
	// nameServer is the address of the lab's DNS.
	nameServer = "10.77.0.1"
	// startLimit is how long pods may take to start. After a power-off, Kubernetes delays their restarts.
	startLimit = 4 * time.Minute
)

// cluster is the lab.
type cluster struct {
	// root is the directory of the repository.
	root             string
	kubeconfig       string
	api              client.WithWatch
	lab              *faults.Lab
	docs             []docs.CodeBlock
	installed        installation
	installedProfile profile
	// helmValues are added to each installation. They may be empty.
	helmValues string
}

func connect(ctx context.Context, root string) (*cluster, error) {
	c, scheme := &cluster{root: root, kubeconfig: os.Getenv("KUBECONFIG"), installed: notInstalled}, runtime.NewScheme()
	var err error
	if c.lab, err = faults.FindLab(ctx, root, c.kubeconfig); err != nil {
		return nil, fmt.Errorf("the cases need the lab, so start them with hack/e2e: %w", err)
	}
	config, err := clientcmd.BuildConfigFromFlags("", c.kubeconfig)
	if err != nil {
		return nil, err
	}
	config.QPS = -1
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	if c.api, err = client.NewWithWatch(config, client.Options{Scheme: scheme}); err != nil {
		return nil, err
	}
	c.docs, err = docs.ReadCodeBlocks(root)
	return c, err
}

// shell runs a script in the repository's directory. It passes input to it, and returns what it prints.
func (c *cluster) shell(ctx context.Context, script, input string) (string, error) {
	// Without this file, kubectl and Helm would send their requests to localhost:8080.
	if _, err := os.Stat(c.kubeconfig); err != nil {
		return "", fmt.Errorf("the lab has ended: %w", err)
	}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-ec", script)
	cmd.Dir, cmd.Stdin, cmd.WaitDelay = c.root, strings.NewReader(input), time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", script, err, strings.TrimSpace(string(out)))
	}
	return string(out), nil
}

func (c *cluster) run(ctx context.Context, format string, args ...any) error {
	_, err := c.shell(ctx, fmt.Sprintf(format, args...), "")
	return err
}

// codeOnPage returns the first code on a page of the manual that begins with prefix.
func (c *cluster) codeOnPage(page, prefix string) (string, error) {
	for _, b := range c.docs {
		if b.Page == page && strings.HasPrefix(b.Code, prefix) {
			return strings.TrimSpace(b.Code), nil
		}
	}
	return "", fmt.Errorf("%s has no code that begins with %q", page, prefix)
}

func isReady(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// await calls check until it returns no error.
func await(ctx context.Context, what string, limit time.Duration, check func() error) error {
	for deadline := time.Now().Add(limit); ; {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) || timing.Sleep(ctx, 400*time.Millisecond) != nil {
			return fmt.Errorf("waited %v for %s: %w", limit, what, err)
		}
	}
}

// inParallel calls f for all items at the same time.
func inParallel[T any](items []T, f func(T) error) error {
	errs := make([]error, len(items))
	var all sync.WaitGroup
	for i, item := range items {
		all.Go(func() { errs[i] = f(item) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// quote makes a word of the shell.
func quote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }

package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/installation"
)

// These constants are the number of processes of each kind in the demo.
const (
	serverCount     = 3
	agentCount      = 5
	controllerCount = 2
)

// These constants name the demo's objects in the Kubernetes API.
const (
	namespace    = installation.Namespace
	appNamespace = installation.AppNamespace
	appPresence  = installation.AppPresence
)

// connectTimeout limits how long all clients may take to connect.
const connectTimeout = 60 * time.Second

// demoCluster is the running installation, with what the demo has measured.
type demoCluster struct {
	*installation.Installation
	options  options
	timeline *timeline
	results  demoResults
	clients  *clientTracker
}

func startDemoCluster(ctx context.Context, o options) (*demoCluster, error) {
	w := &demoCluster{options: o, timeline: newTimeline(), clients: newClientTracker()}
	printHeading("Rollcall: %d heartbeat servers, %d node agents, %d controllers, %d clients, one kube-apiserver, two etcd", serverCount, agentCount, controllerCount, o.clientCount)
	var err error
	w.Installation, err = installation.Start(ctx, installation.Config{
		Servers: serverCount, Agents: agentCount, Controllers: controllerCount, MaxSessionsPerServer: 3 * o.clientCount,
		ClientsSpec: v1alpha1.ClientsSpec{}, BinaryPath: o.binaryPath, CrowdPath: o.crowdPath,
		OnStartupStep: func(what string) { w.printSetupStep("%s", what) },
		OnWaiting:     func(what string) { w.timeline.printEvent(time.Now(), "…", "waiting for %s", what) },
	})
	if err == nil {
		err = w.connectClients(ctx)
	}
	if err != nil {
		defer w.Close()
		if ctx.Err() == nil {
			err = fmt.Errorf("%w\nLogs:\n%s", err, w.LogTails())
		}
		return nil, err
	}
	return w, nil
}

// connectClients starts the clients, and waits until all are connected.
func (w *demoCluster) connectClients(ctx context.Context) error {
	w.printSetupStep("connecting %d clients", w.options.clientCount)
	if err := w.startSimulatedClients(); err != nil {
		return err
	}
	return w.WaitFor(ctx, "every client to be connected, and counted", connectTimeout, func() bool {
		return w.clients.totalClients() == w.options.clientCount && w.ClientCount(ctx) >= w.options.clientCount*99/100
	})
}

func (w *demoCluster) printSetupStep(format string, args ...any) {
	w.timeline.printEvent(time.Now(), "setup", format, args...)
}

func (w *demoCluster) startSimulatedClients() error {
	read, write, err := os.Pipe()
	if err != nil {
		return err
	}
	defer write.Close()
	go w.clients.readEvents(read)
	return w.StartCrowd(w.options.clientCount, write, "-interval", "5s", "-ack-timeout", "1s")
}

// Command scale-up is an operator that adds a server when Rollcall can't move clients because no
// server has capacity left. It watches Failovers and Presences for the reason NoHeadroom, and then
// adds a replica to the servers' StatefulSet. It does nothing if Rollcall only advises.
//
// This runs it with your kubeconfig, for all namespaces. It allows one new replica every two
// minutes, up to ten in total:
//
//	go run ./docs/examples/scale-up -most 10 -wait 2m
//
// It needs the permissions get, list and watch on presences, failovers and pods, and get, list,
// watch and update on statefulsets.
package main

import (
	"context"
	"flag"
	"log/slog"
	"os"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func main() {
	maxReplicas := flag.Int("most", 10, "maximum number of replicas of a StatefulSet")
	cooldown := flag.Duration("wait", 2*time.Minute, "time between two new replicas")
	flag.Parse()
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	ctrl.SetLogger(logr.FromSlogHandler(log.Handler()))
	config, err := ctrl.GetConfig()
	if err == nil {
		err = run(ctrl.SetupSignalHandler(), config, scaler{maxReplicas: int32(min(*maxReplicas, 1<<20)), scaleUpCooldown: *cooldown, log: log}, ctrl.Options{})
	}
	if err != nil {
		log.Error("Ended", "error", err)
		os.Exit(1)
	}
}

// run runs the operator until ctx ends.
func run(ctx context.Context, config *rest.Config, s scaler, options ctrl.Options) error {
	options.Scheme = runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{clientgoscheme.AddToScheme, v1alpha1.AddToScheme} {
		if err := add(options.Scheme); err != nil {
			return err
		}
	}
	mgr, err := ctrl.NewManager(config, options)
	if err != nil {
		return err
	}
	s.Client = mgr.GetClient()
	err = ctrl.NewControllerManagedBy(mgr).Named("failovers").For(&v1alpha1.Failover{}).Complete(reconcile.Func(s.reconcileFailover))
	if err != nil {
		return err
	}
	err = ctrl.NewControllerManagedBy(mgr).Named("presences").For(&v1alpha1.Presence{}).Complete(reconcile.Func(s.reconcilePresence))
	if err != nil {
		return err
	}
	return mgr.Start(ctx)
}

package uninstall

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

const (
	// Request is the name of a ConfigMap in the installation's namespace. `helm uninstall`
	// creates it before it deletes anything. Then the controllers stop and clean up.
	Request = "rollcall-uninstall"
	// installation is the name of a ConfigMap that the chart always creates.
	installation = "rollcall-installation"

	// patience limits how long the start is delayed if the API server doesn't respond.
	patience = 2 * time.Second
	// within limits how long the cleanup may take.
	within = 20 * time.Second
	// idle is how long a controller waits to be deleted after the cleanup.
	idle = 2 * time.Minute
)

// errKept is returned if nothing deletes this pod after the cleanup.
var errKept = errors.New("the ConfigMap " + Request + " was created, but Rollcall was not uninstalled: starting again")

// Around calls run, which runs the controllers until the context ends. If Rollcall is being
// uninstalled, Around also undoes the changes that the controllers made in the cluster.
//
// This isn't a Job in the chart, because `helm uninstall` would hang if the image of the Job
// can't be pulled.
//
// Helm deletes the controllers' permissions about a second after it creates Request. So the
// cleanup starts at once, while the controllers are still stopping. Argo CD creates no Request,
// but it deletes the permissions last. There, Around checks at the end whether the installation
// still exists.
func Around(ctx context.Context, cfg Config, run func(context.Context) error) error {
	api, err := newClient(cfg)
	if err != nil {
		return err
	}
	core, err := kubernetes.NewForConfig(cfg.RestConfig)
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	requested, watching, unwatched := watch(running, core, cfg)
	first, cancel := context.WithTimeout(ctx, patience)
	existed, _ := exists(first, core, cfg)
	cache.WaitForCacheSync(first.Done(), watching)
	cancel()
	ended := make(chan error, 1)
	go func() { ended <- run(running) }()
	asked := false
	select {
	case err = <-ended:
	case <-requested:
		asked = true
	}
	stop()
	defer func() { <-unwatched }()

	// ctx ends when this pod is deleted. The cleanup must still finish.
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), within)
	defer cancel()
	if !asked {
		if existed && ctx.Err() != nil {
			if still, known := exists(last, core, cfg); known && !still {
				report(cfg, putBack(last, api, cfg))
			}
		}
		return err
	}
	cfg.Logger.Info("Rollcall is being uninstalled. Undoing its changes in the cluster")
	failure := putBack(last, api, cfg)
	err = <-ended
	// The controllers may have changed something until they stopped, so clean up again. If this
	// fails, the permissions are probably gone, and the result of the first cleanup counts.
	if again := putBack(last, api, cfg); again == nil || failure != nil {
		failure = again
	}
	report(cfg, failure)
	select {
	case <-ctx.Done():
		return err
	case <-time.After(idle):
		return errKept
	}
}

func report(cfg Config, err error) {
	if err != nil {
		cfg.Logger.Error("Rollcall could not undo all its changes. Remove the taint rollcall.dev/unreachable from nodes, "+
			"set the label rollcall.dev/accepting of pods to \"true\", and restore EndpointSlices as docs/operations.md says", "error", err)
		return
	}
	cfg.Logger.Info("Rollcall has undone its changes in the cluster")
}

// exists tells whether the installation exists and isn't being deleted. If the API server doesn't
// answer, known is false.
func exists(ctx context.Context, core kubernetes.Interface, cfg Config) (exists, known bool) {
	c, err := core.CoreV1().ConfigMaps(cfg.Installation.Namespace).Get(ctx, installation, metav1.GetOptions{})
	return err == nil && c.DeletionTimestamp == nil, err == nil || apierrors.IsNotFound(err)
}

// watch sends to requested when Request is created. It ignores a Request that existed before,
// because `helm template | kubectl apply` creates it together with everything else. The function
// watching returns true once the watch is running. After ctx ends, watch closes ended.
func watch(ctx context.Context, core kubernetes.Interface, cfg Config) (requested chan struct{}, watching cache.InformerSynced, ended chan struct{}) {
	requested, ended = make(chan struct{}, 1), make(chan struct{})
	informer := cache.NewSharedIndexInformer(cache.NewFilteredListWatchFromClient(
		core.CoreV1().RESTClient(), "configmaps", cfg.Installation.Namespace,
		func(o *metav1.ListOptions) {
			o.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, Request).String()
		},
	), &corev1.ConfigMap{}, 0, nil)
	warned := false
	// Both calls fail only after the informer has started.
	_ = informer.SetWatchErrorHandlerWithContext(func(_ context.Context, _ *cache.Reflector, err error) {
		if !warned {
			cfg.Logger.Info("The controller can't detect yet whether Rollcall is being uninstalled. It tries again", "configMap", Request, "error", err)
		}
		warned = true
	})
	_, _ = informer.AddEventHandler(cache.ResourceEventHandlerDetailedFuncs{AddFunc: func(_ any, initially bool) {
		if initially {
			return
		}
		select {
		case requested <- struct{}{}:
		default:
		}
	}})
	go func() {
		defer close(ended)
		informer.RunWithContext(ctx)
	}()
	return requested, informer.HasSynced, ended
}

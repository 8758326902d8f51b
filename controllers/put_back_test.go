package controllers

import (
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// startWithHungPod starts a leader, and returns once a finished Failover keeps a hung pod out of service.
func (env *testEnv) startWithHungPod() (slice func() *discoveryv1.EndpointSlice, isOut func() bool) {
	env.t.Helper()
	pods, slice := env.createPlainService()
	env.createWebPresence()
	c, _ := env.startController("leader")
	env.waitUntilReady(c)
	isOut = func() bool { return slice().Annotations[v1alpha1.OutOfServiceAnnotation(env.namespace)] != "" }
	env.reportFromZones(pods[1], wire.ProbeHung, agentZones...)
	env.eventually("the pod is out of service", isOut)
	env.eventually("admission marks the endpoint", func() bool {
		return env.api.Update(env.t.Context(), webhook.MarkOutOfService(slice(), env.namespace)) == nil
	})
	env.reportFromSeverer("far-1", 2, pods[1], wire.ProbeOK, 0)
	env.eventually("the Failover has ended", func() bool {
		all := env.listFailovers()
		return len(all) == 1 && failover.IsFinished(&all[0])
	})
	return slice, isOut
}

func TestAPausePutsAHungPodBack(t *testing.T) {
	env := newTestEnv(t, 0)
	slice, isOut := env.startWithHungPod()
	if err := env.store.SetPause(t.Context(), record.FailoverPause{PausedBy: "ann"}); err != nil {
		t.Fatal(err)
	}
	env.eventually("the pod is back in service, without a directive", func() bool {
		return !isOut() && slice().Labels[v1alpha1.ResyncLabel] != "" && env.currentDirective("web-1") == nil
	})
	if err := env.store.ClearPause(t.Context()); err != nil {
		t.Fatal(err)
	}
	env.eventually("a new Failover takes the pod out", func() bool { return isOut() && len(env.listFailovers()) == 2 })
}

func TestAHungPodReturnsAfterAMinuteWithoutEtcd(t *testing.T) {
	env := newTestEnv(t, 0)
	env.etcdProxy = env.etcd.NewProxy()
	slice, isOut := env.startWithHungPod()
	env.etcdProxy.Disconnect()
	env.consistently("the pod stays out at first", 40*time.Second, isOut)
	env.eventually("the pod is back in service", func() bool { return !isOut() && slice().Labels[v1alpha1.ResyncLabel] != "" })
	env.etcdProxy.Heal()
	env.eventually("a new Failover takes the pod out", func() bool { return isOut() && len(env.listFailovers()) == 2 })
}

func TestAControllerThatAloneLosesEtcdPutsNoPodBack(t *testing.T) {
	env := newTestEnv(t, 0)
	slice, _ := env.startWithHungPod()
	env.etcdProxy = env.etcd.NewProxy()
	standby, _ := env.startController("standby")
	env.waitUntilReady(standby)
	version := slice().ResourceVersion
	env.etcdProxy.Disconnect()
	env.consistently("the EndpointSlice stays as it is", 80*time.Second, func() bool { return slice().ResourceVersion == version })
}

package policy

import (
	"testing"
	"time"
)

// handoverPods returns the pods a, b, c and so on. A pod works (.), is a source (S), has failed (F), is in doubt (?),
// has restarted (r), or is gone (-).
func handoverPods(states string) (pods []HandoverPod) {
	for i, s := range states {
		p := HandoverPod{PodName: string(rune('a' + i)), Works: s == '.' || s == 'r', HasFailed: s == 'F' || s == 'S', IsSource: s == 'S'}
		if s == 'r' {
			p.Restarts = 1
		}
		if s != '-' {
			pods = append(pods, p)
		}
	}
	return pods
}

func TestAHandoverRisksOnePodAndNeverTheLast(t *testing.T) {
	for name, c := range map[string]struct {
		steps    []string // two steps are longer than ReceiverWatch
		receiver string
		obstacle HandoverObstacle
	}{
		"nothing hangs":         {[]string{"..."}, "", ""},
		"two pods":              {[]string{"S."}, "", NoSparePod},
		"three pods":            {[]string{"S.."}, "b", ""},
		"the receiver stays":    {[]string{"S?...", "S...S"}, "c", ""},
		"the spare fails":       {[]string{"S..", "S.F"}, "b", NoSparePod},
		"a doubt":               {[]string{"S...", "S?.."}, "b", ReceiverInDoubt},
		"a doubt passes":        {[]string{"S...", "S?..", "S..."}, "b", ""},
		"the receiver stalls":   {[]string{"S...", "SF.."}, "b", ReceiverFailed},
		"it stalls afterwards":  {[]string{"S...", "....", ".S.."}, "b", ReceiverFailed},
		"it restarts":           {[]string{"S...", "Sr.."}, "b", ReceiverFailed},
		"it is gone":            {[]string{"S...", "S-.."}, "b", ReceiverFailed},
		"only it recovers":      {[]string{"S...", "SF..", "F...", "F...", "F..."}, "b", ReceiverFailed},
		"a hang after recovery": {[]string{"S...", "SF..", "....", "....", ".S.."}, "a", ""},
	} {
		var h Handovers
		now := time.Unix(100, 0)
		for _, step := range c.steps {
			now = now.Add(ReceiverWatch * 2 / 3)
			h = h.Next(now, handoverPods(step), HandoverPeers(false))
		}
		if h.Receiver.PodName != c.receiver || h.Obstacle != c.obstacle {
			t.Errorf("%s: got %+v, want the receiver %q and the obstacle %q", name, h, c.receiver, c.obstacle)
		}
	}
}

func TestTheReceiverSharesTheServicesAndHasFewClients(t *testing.T) {
	pods := handoverPods("S...")
	pods[2].SharedServices, pods[2].Connections = 1, 9
	pods[3].SharedServices, pods[3].Connections = 1, 5
	if h := (Handovers{}).Next(time.Unix(100, 0), pods, MinHandoverPeers); h.Receiver.PodName != "d" {
		t.Errorf("got %+v, want the receiver d", h)
	}
}

func TestTheReceiverIsInTheZoneOfTheHungPod(t *testing.T) {
	pods := handoverPods("S...")
	pods[2].SharedZones, pods[2].Connections = 1, 100
	if got := (Handovers{}).Next(time.Unix(1, 0), pods, MinHandoverPeers).Receiver.PodName; got != "c" {
		t.Errorf("the receiver is %s, want c", got)
	}
}

func TestTheLastPodReceivesOnRequestUntilItFails(t *testing.T) {
	var h Handovers
	for _, step := range []struct {
		pods, receiver string
		obstacle       HandoverObstacle
	}{{"S?", "", NoSparePod}, {"S.", "b", ""}, {"SF", "b", ReceiverFailed}, {"S.", "b", ReceiverFailed}} {
		h = h.Next(time.Unix(100, 0), handoverPods(step.pods), HandoverPeers(true))
		if h.Receiver.PodName != step.receiver || h.Obstacle != step.obstacle {
			t.Fatalf("got %+v, want %+v", h, step)
		}
	}
}

func TestTheReceiverIsOnAnotherNodeUnlessTheServiceWouldNotChooseIt(t *testing.T) {
	// The pod b is on the node of the source, and d is in its zone.
	for name, c := range map[string]struct {
		locality   Locality
		pods, want string
	}{
		"another node of the zone":      {AnyNode, "S....", "d"},
		"another zone before its node":  {AnyNode, "S..?.", "c"},
		"its node before another zone":  {PrefersZone, "S..?.", "b"},
		"the Service prefers the node":  {PrefersNode, "S....", "b"},
		"the preferred node has no pod": {PrefersNode, "S?...", "d"},
		"the Service demands the node":  {OnlyNode, "S....", "b"},
		"the demanded node has no pod":  {OnlyNode, "S?...", ""},
	} {
		pods := handoverPods(c.pods)
		for i := range pods {
			pods[i].Locality = c.locality
		}
		pods[1].SharedNodes, pods[1].SharedZones, pods[3].SharedZones = 1, 1, 1
		if h := (Handovers{}).Next(time.Unix(1, 0), pods, MinHandoverPeers); h.Receiver.PodName != c.want || (h.Obstacle == NoLocalPod) != (c.want == "") {
			t.Errorf("%s: got %+v, want the receiver %q", name, h, c.want)
		}
	}
}

package replay

import (
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// settings has the settings of a run, and what the recording can't tell about their effects.
type settings struct {
	changed func(*v1alpha1.Presence) error // by the caller
	limits  map[string]limits              // by server, if they differ from the recorded ones
	unsure  []string
}

func (r *Recording) settings(change func(*v1alpha1.Presence) error) (*settings, error) {
	s := &settings{changed: change, limits: map[string]limits{}}
	by, services := map[string]limits{}, map[string]bool{}
	for _, p := range r.Presences() {
		if p.Spec.Servers == nil {
			continue
		}
		now := p.DeepCopy()
		if err := s.change(now); err != nil {
			return nil, err
		}
		if l := (limits{limitsOf(p.Spec.Servers.Overload), limitsOf(now.Spec.Servers.Overload)}); l.was != l.now {
			by[p.Namespace+"/"+p.Name] = l
		}
		services[p.Namespace+"/"+p.Name] = !p.Spec.Servers.Probe.Heartbeats()
	}
	for _, e := range r.entries {
		if o, ok := e.Input.(core.Object); ok && o.Failover != nil {
			s.severed(o.Failover, services)
		}
	}
	if len(by) == 0 {
		return s, nil
	}
	for _, m := range r.Story().Moments {
		for _, server := range m.Servers {
			if l, other := by[server.Presence]; other {
				s.limits[server.Name] = l
			}
		}
	}
	return s, nil
}

// change changes a Presence, except for settings that only work if servers are really probed that way.
func (s *settings) change(p *v1alpha1.Presence) error {
	was := p.Spec.DeepCopy()
	if err := s.changed(p); err != nil || was.Servers == nil {
		return err
	}
	if p.Spec.Servers == nil {
		return fmt.Errorf("presence %s/%s selects servers, and a replay can't change that", p.Namespace, p.Name)
	}
	now, key := p.Spec.Servers, p.Namespace+"/"+p.Name
	keep := func(field string, same bool) {
		if !same {
			s.say(fmt.Sprintf("The replay keeps servers.%s of Presence %s, because the recording doesn't have what other probes would have seen.", field, key))
		}
	}
	keep("selector", equality.Semantic.DeepEqual(now.Selector, was.Servers.Selector))
	keep("port", now.Port == was.Servers.Port)
	keep("probe", equality.Semantic.DeepEqual(cluster.WithoutPasswords(now.Probe), cluster.WithoutPasswords(was.Servers.Probe)))
	keep("overload.observers", now.Overload.Observers <= was.Servers.Overload.Observers)
	now.Selector, now.Port, now.Probe = was.Servers.Selector, was.Servers.Port, was.Servers.Probe
	now.Overload.Observers = min(now.Overload.Observers, was.Servers.Overload.Observers)
	return nil
}

func (s *settings) say(sentence string) {
	if !slices.Contains(s.unsure, sentence) {
		s.unsure = append(s.unsure, sentence)
	}
}

// severed notes that severers closed connections for a recorded Failover. The recorded numbers of connections
// lack these connections, even if the Failover begins later in this run, or never.
func (s *settings) severed(fo *v1alpha1.Failover, services map[string]bool) {
	if presence := fo.Namespace + "/" + fo.Spec.Presence; services[presence] && fo.Status.Severed != nil && fo.Status.Severed.Connections > 0 {
		s.say(fmt.Sprintf("The replay may show too few moved clients of Presence %s, because the recording lacks the connections that Rollcall closed.", presence))
	}
}

// measured notes that answer times of some servers aren't recorded exactly enough.
func (s *settings) measured(servers map[string]bool) {
	if len(servers) > 0 {
		s.say(fmt.Sprintf("The recording can't tell whether answers of %d servers were late, because observers report only whether an answer time from %v on has doubled. They count as in time.",
			len(servers), wire.MinReportedAnswerTime))
	}
}

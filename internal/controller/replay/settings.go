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

// changedSettings holds the settings to try out in a replay, and warnings about effects of those settings
// that the recording can't show.
type changedSettings struct {
	changeFunc        func(*v1alpha1.Presence) error
	probeLimitChanges map[string]probeLimitChange // by server; only limits that differ from the recorded ones
	caveats           []string
}

func (r *Recording) prepareSettings(change func(*v1alpha1.Presence) error) (*changedSettings, error) {
	s := &changedSettings{changeFunc: change, probeLimitChanges: map[string]probeLimitChange{}}
	byPresence, services := map[string]probeLimitChange{}, map[string]bool{}
	for _, p := range r.Presences() {
		if p.Spec.Servers == nil {
			continue
		}
		changed := p.DeepCopy()
		if err := s.applyTo(changed); err != nil {
			return nil, err
		}
		p, changed = p.Resolved(), changed.Resolved()
		if l := (probeLimitChange{probeLimits(p.Spec.Servers.Overload), probeLimits(changed.Spec.Servers.Overload)}); l.recorded != l.changed {
			byPresence[p.Namespace+"/"+p.Name] = l
		}
		services[p.Namespace+"/"+p.Name] = !p.Spec.Servers.Probe.Heartbeats()
	}
	for _, e := range r.entries {
		if o, ok := e.Input.(core.ObjectUpdate); ok && o.Failover != nil {
			s.addClosedConnectionsCaveat(o.Failover, services)
		}
	}
	if len(byPresence) == 0 {
		return s, nil
	}
	for _, m := range r.Timeline().Entries {
		for _, server := range m.Servers {
			if l, other := byPresence[server.Presence]; other {
				s.probeLimitChanges[server.Name] = l
			}
		}
	}
	return s, nil
}

// applyTo applies the changed settings to a Presence. It keeps the recorded selector, port and probe, and
// adds no observers, because the recording lacks what other probes would have seen.
func (s *changedSettings) applyTo(p *v1alpha1.Presence) error {
	original := p.Spec.DeepCopy()
	if err := s.changeFunc(p); err != nil || original.Servers == nil {
		return err
	}
	if p.Spec.Servers == nil {
		return fmt.Errorf("presence %s/%s selects servers, and a replay can't change that", p.Namespace, p.Name)
	}
	changed, key := p.Spec.Servers, p.Namespace+"/"+p.Name
	keep := func(field string, same bool) {
		if !same {
			s.addCaveat(fmt.Sprintf("The replay keeps servers.%s of Presence %s, because the recording doesn't have what other probes would have seen.", field, key))
		}
	}
	keep("service", changed.Service == original.Servers.Service)
	changed.Service = original.Servers.Service
	keep("selector", equality.Semantic.DeepEqual(changed.Selector, original.Servers.Selector))
	keep("port", changed.Port == original.Servers.Port)
	keep("probe", equality.Semantic.DeepEqual(cluster.WithoutPasswords(changed.Probe), cluster.WithoutPasswords(original.Servers.Probe)))
	keep("overload.observers", changed.Overload.Observers <= original.Servers.Overload.Observers)
	changed.Selector, changed.Port, changed.Probe = original.Servers.Selector, original.Servers.Port, original.Servers.Probe
	changed.Overload.Observers = min(changed.Overload.Observers, original.Servers.Overload.Observers)
	return nil
}

func (s *changedSettings) addCaveat(sentence string) {
	if !slices.Contains(s.caveats, sentence) {
		s.caveats = append(s.caveats, sentence)
	}
}

// addClosedConnectionsCaveat warns that the replay may count too few moved clients if a recorded Failover
// closed connections. Those connections are missing from the recorded counts, even if the Failover starts
// later in the replay, or never.
func (s *changedSettings) addClosedConnectionsCaveat(fo *v1alpha1.Failover, services map[string]bool) {
	if presence := fo.Namespace + "/" + fo.Spec.Presence; services[presence] && fo.Status.Severed != nil && fo.Status.Severed.Connections > 0 {
		s.addCaveat(fmt.Sprintf("The replay may show too few moved clients of Presence %s, because the recording lacks the connections that Rollcall closed.", presence))
	}
}

// addAnswerTimeCaveat warns that the recorded answer times of the given servers are too imprecise for the new
// limit.
func (s *changedSettings) addAnswerTimeCaveat(servers map[string]bool) {
	if len(servers) > 0 {
		s.addCaveat(fmt.Sprintf("The recording can't tell whether answers of %d servers were late, because observers report only whether an answer time from %v on has doubled. They count as in time.",
			len(servers), wire.MinReportedAnswerTime))
	}
}

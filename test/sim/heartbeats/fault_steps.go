package heartbeats

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// faultType is a kind of fault. Every fault accepts these arguments:
//
//   - "for" is how long the fault lasts. By default, it lasts until the end of the run.
//   - "pick" is the number of targets to choose at random.
//   - "each" is the time between two targets. By default, all fail together.
//   - "expect=no" means that Rollcall may detect the fault, but doesn't have to.
type faultType struct {
	targetKinds string // what the fault can affect, such as "server"; empty if the fault has no target
	extraArgs   []string
	inject      func(cl *simCluster, s *FaultStep, targetIDs []int)
}

// faultTypesByName maps the fault names in scenario files to their types. It is filled by init to avoid an
// initialization cycle.
var faultTypesByName map[string]faultType

func init() {
	faultTypesByName = map[string]faultType{
		"stop":    {"server", nil, (*simCluster).injectSIGSTOP},
		"hang":    {"server", nil, (*simCluster).injectHang},
		"crash":   {"server", []string{"restart"}, (*simCluster).injectCrash},
		"restart": {"server", []string{"down"}, (*simCluster).injectPodRestart},
		"roll":    {"server", []string{"down", "every"}, (*simCluster).injectRollout},
		"slow":    {"server", []string{"by"}, (*simCluster).injectSlowAnswers},
		"load":    {"server", []string{"factor"}, (*simCluster).injectCPULoad},
		"starve":  {"server node agent", []string{"run", "period"}, (*simCluster).injectCPUStarvation},
		"bursts":  {"node", []string{"every", "last"}, (*simCluster).injectCPUBursts},
		"stall":   {"agent", nil, (*simCluster).injectAgentStall},
		"kill":    {"node", nil, (*simCluster).injectNodePowerOff},
		"cut":     {"", []string{"from", "to", "oneway"}, (*simCluster).injectPacketLoss},
		"lose":    {"", []string{"from", "to", "share", "oneway"}, (*simCluster).injectPacketLoss},
		"jump":    {"server agent controller", []string{"by"}, (*simCluster).injectClockJump},
		"away":    {"", nil, (*simCluster).injectEtcdOutage},
		"unseat":  {"", nil, (*simCluster).injectLeaderCrash},
		"herd":    {"", []string{"share"}, (*simCluster).injectMassReconnect},
		"die":     {"server", []string{"share"}, (*simCluster).injectClientDeath},
		"pause":   {"", nil, (*simCluster).injectFailoverPause},
	}
}

// validate returns an error if the step can't happen in this cluster.
func (s *FaultStep) validate(cfg *ClusterConfig) error {
	v, ok := faultTypesByName[s.FaultName]
	if !ok {
		return fmt.Errorf("unknown verb. There are %s", joinKeys(faultTypesByName))
	}
	known := append([]string{"for", "pick", "each", "expect"}, v.extraArgs...)
	for k, value := range s.Args {
		if !slices.Contains(known, k) {
			return fmt.Errorf("unknown argument %s. There are %s", k, strings.Join(known, ", "))
		}
		var err error
		switch k {
		case "expect", "oneway":
		case "from", "to":
			_, err = parseLocations(value, cfg)
		case "share":
			if n, ferr := parseFloat(value); ferr != nil || n < 0 || n > 1 {
				err = fmt.Errorf("share=%s is not a number from 0 to 1", value)
			}
		case "factor":
			if n, ferr := parseFloat(value); ferr != nil || n < 0 {
				err = fmt.Errorf("factor=%s is not a number, 0 or more", value)
			}
		case "pick":
			if n, nerr := parseInt(value); nerr != nil || n < 1 {
				err = fmt.Errorf("pick=%s is not a whole number above 0", value)
			}
		case "every", "last", "period":
			if d, derr := parseDuration(value); derr != nil || d < 0 || d == 0 && s.FaultName != "roll" { // with an interval of 0, the fault would repeat endlessly
				err = fmt.Errorf("%s=%s is not a duration above 0", k, value)
			}
		default:
			if d, derr := parseDuration(value); derr != nil || d < 0 {
				err = fmt.Errorf("%s=%s is not a duration like 1.5s", k, value)
			}
		}
		if err != nil {
			return err
		}
	}
	for _, k := range v.extraArgs {
		if _, ok := s.Args[k]; !ok && k != "oneway" && k != "restart" {
			return fmt.Errorf("the argument %s= is missing", k)
		}
	}
	if v.targetKinds == "" {
		return nil
	}
	if s.TargetName == "" {
		return errors.New("the subject is missing: a " + strings.ReplaceAll(v.targetKinds, " ", " or ") + ", or several")
	}
	_, err := parseFaultTargets(s.TargetName, v.targetKinds, cfg)
	return err
}

// joinKeys returns the sorted keys of a map, separated by commas.
func joinKeys[V any](m map[string]V) string { return strings.Join(slices.Sorted(maps.Keys(m)), ", ") }

// parseFaultTargets returns the indexes of the targets in a list such as "server-3,server-4", "servers" or
// "zone-1". kinds lists the allowed kinds of target, separated by spaces. A zone expands to all of its
// targets of the first kind.
func parseFaultTargets(list, kinds string, cfg *ClusterConfig) ([]int, error) {
	var targetIDs []int
	for name := range strings.SplitSeq(list, ",") {
		kind, number, _ := strings.Cut(name, "-")
		n, err := strconv.Atoi(number)
		count := map[string]int{"server": cfg.Servers, "node": cfg.Nodes, "agent": cfg.Nodes, "controller": cfg.Controllers, "zone": cfg.Zones}
		singular := strings.TrimSuffix(kind, "s")
		first, _, _ := strings.Cut(kinds, " ")
		switch {
		case kind != singular && strings.Contains(kinds, singular) && number == "":
			for i := range count[singular] {
				targetIDs = append(targetIDs, i)
			}
		case err != nil || n < 0 || n >= count[kind]:
			return nil, fmt.Errorf("there is no %q", name)
		case kind == "zone":
			for i := range count[first] {
				if i%cfg.Nodes%cfg.Zones == n {
					targetIDs = append(targetIDs, i)
				}
			}
		case strings.Contains(kinds, kind):
			targetIDs = append(targetIDs, n)
		default:
			return nil, fmt.Errorf("%q is not a %s", name, strings.ReplaceAll(kinds, " ", " or "))
		}
	}
	return targetIDs, nil
}

// parseLocations returns a function that reports whether a location is in a list. The list can contain "all",
// "nodes", "node-3", "server-2" (its node), "zone-1" (its nodes), "store" (etcd), "clients" and
// "clients/zone-1".
func parseLocations(list string, cfg *ClusterConfig) (func(location int) bool, error) {
	member := make([]bool, cfg.Nodes+1+cfg.Zones)
	for name := range strings.SplitSeq(list, ",") {
		kind, number, _ := strings.Cut(name, "-")
		n, err := strconv.Atoi(number)
		switch {
		case name == "all":
			for i := range member {
				member[i] = true
			}
		case name == "nodes":
			for i := range cfg.Nodes {
				member[i] = true
			}
		case name == "store":
			member[cfg.Nodes] = true
		case name == "clients":
			for i := range cfg.Zones {
				member[cfg.Nodes+1+i] = true
			}
		case err != nil || n < 0:
			return nil, fmt.Errorf("there is no place %q", name)
		case kind == "zone" && n < cfg.Zones:
			for i := n; i < cfg.Nodes; i += cfg.Zones {
				member[i] = true
			}
		case kind == "node" && n < cfg.Nodes:
			member[n] = true
		case kind == "server" && n < cfg.Servers:
			member[n%cfg.Nodes] = true
		case kind == "clients/zone" && n < cfg.Zones:
			member[cfg.Nodes+1+n] = true
		default:
			return nil, fmt.Errorf("there is no place %q", name)
		}
	}
	return func(p int) bool { return member[p] }, nil
}

// durationArg returns the value of an argument, or the default if the step doesn't have it.
func (s *FaultStep) durationArg(key string, byDefault time.Duration) time.Duration {
	if d, err := time.ParseDuration(s.Args[key]); err == nil {
		return d
	}
	return byDefault
}

// floatArg returns the value of a numeric argument, or the default if the step doesn't have it.
func (s *FaultStep) floatArg(key string, byDefault float64) float64 {
	if v, err := strconv.ParseFloat(s.Args[key], 64); err == nil {
		return v
	}
	return byDefault
}

// faultDuration returns how long the fault lasts. By default, that is longer than any scenario.
func (s *FaultStep) faultDuration() time.Duration { return s.durationArg("for", math.MaxInt64/4) }

// mustBeDetected reports whether Rollcall should detect the fault.
func (s *FaultStep) mustBeDetected() bool { return s.Args["expect"] != "no" }

// scheduleSteps adds the scenario's fault steps to the event queue.
func (cl *simCluster) scheduleSteps(steps []FaultStep) {
	for i := range steps {
		s := &steps[i]
		at := s.StartAt
		if s.StartJitter > 0 {
			at += time.Duration(cl.rnd.Int64N(int64(s.StartJitter)))
		}
		v := faultTypesByName[s.FaultName]
		var targetIDs []int
		if v.targetKinds != "" {
			targetIDs, _ = parseFaultTargets(s.TargetName, v.targetKinds, &cl.cfg) // FaultStep.validate has already reported errors
		}
		if n, err := strconv.Atoi(s.Args["pick"]); err == nil {
			cl.rnd.Shuffle(len(targetIDs), func(i, j int) { targetIDs[i], targetIDs[j] = targetIDs[j], targetIDs[i] })
			targetIDs = targetIDs[:min(n, len(targetIDs))]
		}
		do := func(at time.Duration, targetIDs []int) {
			cl.scheduleAt(at, funcHandler(func() {
				cl.checker.noteFaultStep(s)
				v.inject(cl, s, targetIDs)
			}), 0, 0)
		}
		each := s.durationArg("each", 0)
		if each == 0 {
			do(at, targetIDs)
			continue
		}
		for n := range targetIDs {
			do(at+time.Duration(n)*each+time.Duration(cl.rnd.Int64N(int64(each)/4+1)), targetIDs[n:n+1])
		}
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// explanations are what `kubectl presence why` prints about a chain, at the end of the fault.
type explanations struct {
	// ofNamespace is about the namespace of web.
	ofNamespace string
	// ofCallers is about each pod of the tiers, by its name.
	ofCallers map[string]string
}

// explain asks about a side's chain, if it has one. An error of the command takes the place of its text.
func (s *side) explain(ctx context.Context) (e explanations, err error) {
	if len(s.spec.chain.tiers) == 0 {
		return e, nil
	}
	var transcript strings.Builder
	why := func(args string) string {
		text, shellErr := s.shell(ctx, "kubectl presence why "+args+" || true", "")
		fmt.Fprintf(&transcript, "$ kubectl presence why %s\n%s\n", args, text)
		err = errors.Join(err, shellErr)
		return text
	}
	e = explanations{why("-n " + s.namespace), map[string]string{}}
	for _, pod := range slices.Sorted(maps.Keys(s.callees)) {
		e.ofCallers[pod] = why(pod + " -n " + s.tiersNamespace())
	}
	return e, errors.Join(err, s.writeFile("why", transcript.String()))
}

func (e explanations) headline() string {
	line, _, _ := strings.Cut(e.ofNamespace, "\n")
	return line
}

var whyNamesVictim = expectation{"why names the pod", func(o *outcome) error {
	return unless(strings.Contains(o.why.headline(), o.victim), "the first line lacks %s: %q", o.victim, o.why.headline())
}}

// blamePattern matches a line that advises a restart, or speaks of a deadlock.
var blamePattern = regexp.MustCompile(`(?i).*(restart|delete pod|deadlock).*`)

// whyBlamesNoCaller checks all that `why` says about a pod of the tiers, and its first line about the namespace.
var whyBlamesNoCaller = expectation{"why blames no caller", func(o *outcome) error {
	errs := []error{unless(!blamePattern.MatchString(o.why.headline()), "the first line is %q", o.why.headline())}
	for _, pod := range slices.Sorted(maps.Keys(o.why.ofCallers)) {
		var text strings.Builder
		text.WriteString(o.why.ofCallers[pod])
		for line := range strings.Lines(o.why.ofNamespace) {
			if strings.Contains(line, pod) {
				text.WriteString("\n" + line)
			}
		}
		blame := blamePattern.FindString(text.String())
		errs = append(errs, unless(blame == "", "about %s, it says %q", pod, blame))
	}
	return errors.Join(errs...)
}}

// keepsVictimPrivate demands that no Presence, Failover or Event in the namespace of the tiers has ever named the victim.
var keepsVictimPrivate = expectation{"names no foreign pod", func(o *outcome) error {
	for _, text := range o.toldTiers {
		if strings.Contains(text, o.victim) {
			return fmt.Errorf("the callers' namespace has the name %s in %s", o.victim, text)
		}
	}
	return nil
}}

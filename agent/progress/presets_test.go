package progress

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestPresetsAreValid(t *testing.T) {
	for name, p := range Presets {
		if len(p.WaitingWorkSelectors) == 0 || len(p.WorkDoneSelectors) == 0 || p.Path != "" && p.Path[0] != '/' {
			t.Errorf("preset %s is incomplete: %+v", name, p)
		}
		for _, text := range slices.Concat(p.WaitingWorkSelectors, p.WorkDoneSelectors) {
			if _, err := ParseMetricSelector(text); err != nil {
				t.Errorf("preset %s: %v", name, err)
			}
		}
	}
}

func TestTheAPIAcceptsAllPresets(t *testing.T) {
	source, err := os.ReadFile("../../api/v1alpha1/progress_types.go")
	if err != nil {
		t.Fatal(err)
	}
	enum := regexp.MustCompile(`validation:Enum=(\S+)`).FindSubmatch(source)
	if enum == nil {
		t.Fatal("the API has no list of presets")
	}
	accepted := strings.Split(string(enum[1]), ";")
	slices.Sort(accepted)
	if known := slices.Sorted(maps.Keys(Presets)); !slices.Equal(accepted, known) {
		t.Errorf("the API accepts %v, but the presets are %v", accepted, known)
	}
}

package progress

import "testing"

func TestParseSelectorRefusesWhatPromQLDoes(t *testing.T) {
	for _, text := range []string{
		"", "{}", `{a="b"}`, "a b", "a{", `a{b}`, `a{b=}`, `a{b="c}`, `a{b="c"`, `a{b="c"} x`, `a{b=~"("}`, `a{b="c" d="e"}`, `a{b>"c"}`, `a{="c"}`, `a{b=c}`,
	} {
		if s, err := ParseMetricSelector(text); err == nil {
			t.Errorf("%q is accepted as %+v", text, s)
		}
	}
	for _, text := range []string{"a", " a ", "vllm:a", "a{}", `a{b="c"}`, `a{ b = "c" , d != 'e', }`, `{"a.b"}`, `{"a.b",c="d"}`, `a{"b.c"="d"}`, "a{b=~`\\d+`}"} {
		if _, err := ParseMetricSelector(text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

package checkout

import (
	"strings"
	"testing"
)

func TestTheVersionIsTheTagOrNamesTheCommit(t *testing.T) {
	const commit = "7de0500c0ffee0123456789"
	for name, test := range map[string]struct {
		chart   string
		tags    []string
		isDirty bool
		want    string
		wantErr string
	}{
		"no tag":                             {chart: "0.1.0", want: "0.1.0-dev.g7de0500c0ffe"},
		"the chart's tag":                    {chart: "0.2.0", tags: []string{"v0.2.0"}, want: "0.2.0"},
		"a second tag":                       {chart: "0.2.0", tags: []string{"v0.2.0-rc.1", "v0.2.0"}, want: "0.2.0"},
		"files that differ from the tag's":   {chart: "0.2.0", tags: []string{"v0.2.0"}, isDirty: true, want: "0.2.0-dev.g7de0500c0ffe.changed"},
		"a tag that the chart doesn't match": {chart: "0.1.0", tags: []string{"v0.2.0"}, wantErr: "the tag v0.2.0, but the chart has version 0.1.0"},
	} {
		got, err := releaseVersion(test.chart, test.tags, commit, test.isDirty)
		if got != test.want || (err == nil) != (test.wantErr == "") || err != nil && !strings.Contains(err.Error(), test.wantErr) {
			t.Errorf("%s: got %q, %v; want %q, %q", name, got, err, test.want, test.wantErr)
		}
	}
}

func TestFindReadsImageOfChart(t *testing.T) {
	c, err := Find(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if c.ImageRepository == "" || !strings.HasPrefix(c.Version, c.ImageTag) {
		t.Errorf("got %+v: the chart's image has no repository, or another version", c)
	}
}

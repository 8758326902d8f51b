package main

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

func TestReleaseGetsTheCurrentDependencies(t *testing.T) {
	t.Setenv("GOPROXY", "off")
	const header = "module m\ngo 1.26\nreplace a.test/shared => ../shared\nreplace a.test/dropped => ../dropped\n"
	for _, tt := range []struct{ name, sharedRequires, want string }{
		{
			name: "a module that only the release needs keeps its version",
			want: "a.test/dropped v1.1.0\na.test/shared v1.5.0\n",
		},
		{
			name:           "a newer dependency can raise that version",
			sharedRequires: "require a.test/dropped v1.2.0\n",
			want:           "a.test/dropped v1.2.0\na.test/shared v1.5.0\n",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			err := os.CopyFS(dir, fstest.MapFS{
				"current/go.mod": {Data: []byte(header + "require a.test/shared v1.5.0\n")},
				"current/go.sum": {},
				"release/go.mod": {Data: []byte(header + "require a.test/shared v1.0.0\nrequire a.test/dropped v1.1.0\n")},
				"release/go.sum": {},
				"release/m.go":   {Data: []byte(`package m; import (_ "a.test/dropped"; _ "a.test/shared")`)},
				"shared/go.mod":  {Data: []byte("module a.test/shared\ngo 1.26\n" + tt.sharedRequires)},
				"shared/p.go":    {Data: []byte("package shared")},
				"dropped/go.mod": {Data: []byte("module a.test/dropped\ngo 1.26\n")},
				"dropped/p.go":   {Data: []byte("package dropped")},
			})
			if err != nil {
				t.Fatal(err)
			}
			releaseDir := filepath.Join(dir, "release")
			if err := upgradeDependencies(releaseDir, filepath.Join(dir, "current")); err != nil {
				t.Fatal(err)
			}
			const format = "{{if .DepOnly}}{{.Module.Path}} {{.Module.Version}}{{end}}"
			got, err := commandOutput(releaseDir, nil, "go", "list", "-mod=readonly", "-deps", "-f", format, ".")
			if err != nil || string(got) != tt.want {
				t.Errorf("got %q, want %q; error: %v", got, tt.want, err)
			}
		})
	}
}

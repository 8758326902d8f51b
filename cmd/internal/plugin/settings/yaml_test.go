package settings

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
)

const presenceYAML = `apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: web
spec:
  servers:
    selector: {matchLabels: {app: web}}
    port: 8080
    probe:
      http: {path: /healthz}
`

func TestPresenceIsReadAsPeopleSaveIt(t *testing.T) {
	var wide []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + presenceYAML)) {
		wide = binary.LittleEndian.AppendUint16(wide, unit)
	}
	const asJSON = "{\n\t\"kind\": \"Presence\",\n\t\"metadata\": {\"name\": \"web\"},\n\t\"spec\": {\"servers\": {\"selector\": {\"matchLabels\": {\"app\": \"web\"}}, \"port\": 8080}}\n}"
	for name, text := range map[string]string{
		"with Windows line ends":       strings.ReplaceAll(presenceYAML, "\n", "\r\n"),
		"with a byte order mark":       "\ufeff" + presenceYAML,
		"with a merge key":             strings.Replace(presenceYAML, "    port", "    <<: {port: 80}\n    port", 1),
		"as UTF-16":                    string(wide),
		"between other documents":      "# shop\n---\nkind: Service\n--- # next\n" + presenceYAML + "---\n",
		"with a directive":             "%YAML 1.1\n---\n" + presenceYAML,
		"as JSON that has tabs":        asJSON,
		"as the only item of one List": `{"kind": "List", "items": [` + asJSON + "]}",
	} {
		if p, err := ParsePresence([]byte(text)); err != nil || p.Name != "web" || p.Spec.Servers.Port.IntVal != 8080 {
			t.Errorf("%s: got %+v, %v", name, p, err)
		}
	}
}

func TestErrorNamesLineCauseAndFix(t *testing.T) {
	with := func(old, replacement string) string { return strings.Replace(presenceYAML, old, replacement, 1) }
	for _, tt := range []struct{ name, text, want string }{
		{"a tab after a name", with("  name", "\tname"), "line 4 is indented with a tab, which YAML doesn't allow. Indent with spaces"},
		{"a tab after a value", with("    probe", "\tprobe"), "line 9 is indented with a tab"},
		{"a tab after spaces", with("      http", "    \thttp"), "line 10 is indented with a tab"},
		{"a tab in the first line", "\t" + presenceYAML, "line 1 is indented with a tab"},
		{"a tab in the second document", "kind: Service\n---\n" + with("  name", "\tname"), "line 6 is indented with a tab"},
		{"spaces from a web page", with("  name", "\u00a0\u00a0name"), "line 4 is indented with the character U+00A0"},
		{"a no-break space after a colon", with("name: ", "name:\u00a0"), "line 4 has a character after the colon"},
		{"too little indentation", with("    port", "   port"), "line 8 isn't valid YAML: did not find expected key. Check the indentation"},
		{"too much indentation", with("    probe", "     probe"), "line 9 isn't valid YAML: mapping values are not allowed"},
		{"a key that is there twice", with("    probe", "    port: 80\n    probe"), `line 9 isn't valid YAML: key "port" already set in map. Remove one`},
		{"an open bracket", with("web}}", "web}"), "line 8 isn't valid YAML: did not find expected ',' or '}'. Add the comma"},
		{"an open quote", with("name: web", `name: "web`), "Close the quote"},
		{"a block of Markdown", "```yaml\n" + presenceYAML + "```\n", "line 1 isn't valid YAML: found character that cannot start any token. Remove the lines"},
		{"Latin-1", with("spec:", "spec: # caf\xe9"), "line 5 has a control character, or isn't UTF-8"},
		{"two Presences", presenceYAML + "---\n" + presenceYAML, "the file has 2 Presences"},
		{"another kind", "kind: Service\n", "this isn't a Presence"},
		{"an empty file", "", "this isn't a Presence"},
	} {
		if _, err := ParsePresence([]byte(tt.text)); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
}

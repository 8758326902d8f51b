package output

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/controllers/explain"
)

func TestControlCharactersAreEscaped(t *testing.T) {
	for _, c := range []struct{ name, text, want string }{
		{"ordinary text stays unchanged", "werkstatt-ö 東京 🚲 a/b|c", "werkstatt-ö 東京 🚲 a/b|c"},
		{"colours", "\x1b[31mred", `\u001b[31mred`},
		{"a control sequence of one byte", "\u009b2J", `\u009b2J`},
		{"a new title", "\x1b]0;x\a", `\u001b]0;x\u0007`},
		{"a character that reverses the direction of text", "a\u202eb", `a\u202eb`},
		{"another line", "a\nServer b is Alive", `a\nServer b is Alive`},
		{"another column", "a\tb", `a\tb`},
		{"an invisible character above U+FFFF", "a\U000e0041", `a\udb40\udc41`},
		{"bytes that aren't UTF-8", "a\xffb", `a\u00ffb`},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := SingleLine(c.text); got != c.want {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

func TestTableEscapesLineBreaks(t *testing.T) {
	text := Table("", []string{"im/a", "im/\x1b[2Jserver\n-1"}, []string{"im/b", ""})
	if strings.Count(text, "\n") != 2 || strings.ContainsRune(text, 0x1b) {
		t.Errorf("%q", text)
	}
}

func TestJSONStaysValidWhenItIsEscaped(t *testing.T) {
	var b bytes.Buffer
	client := "a\u009b\u202e\U000e0041\x7f"
	if err := Print(TerminalSafeWriter{Writer: &b}, "json", explain.Sessions{Client: client}); err != nil {
		t.Fatal(err)
	}
	var read explain.Sessions
	if err := json.Unmarshal(b.Bytes(), &read); err != nil || read.Client != client || bytes.ContainsRune(b.Bytes(), 0x9b) {
		t.Errorf("%v: %q became %q in %q", err, client, read.Client, b.String())
	}
}

func FuzzPlain(f *testing.F) {
	for _, s := range []string{"phone-1", "\x1b[0m", "\xff\xfe", "\u2028"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if once := SingleLine(s); SingleLine(once) != once {
			t.Errorf("%q becomes %q, and that %q", s, once, SingleLine(once))
		}
	})
}

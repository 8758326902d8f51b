package plaintext

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

func encodeUTF16(t *testing.T, order unicode.Endianness, bom unicode.BOMPolicy, text string) string {
	t.Helper()
	s, err := unicode.UTF16(order, bom).NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestByteOrderMarkSelectsEncoding(t *testing.T) {
	const text = "größe: 1\r\n# 🚗\r\n"
	for name, raw := range map[string]string{
		"UTF-8 without a mark": text,
		"UTF-8 with a mark":    "\ufeff" + text,
		"UTF-16LE":             encodeUTF16(t, unicode.LittleEndian, unicode.UseBOM, text),
		"UTF-16BE":             encodeUTF16(t, unicode.BigEndian, unicode.UseBOM, text),
	} {
		t.Run(name, func(t *testing.T) {
			if got, err := Decode([]byte(raw)); err != nil || string(got) != text {
				t.Errorf("Decode: %q, %v", got, err)
			}
			if got, err := io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(raw)))); err != nil || string(got) != text {
				t.Errorf("Reader: %q, %v", got, err)
			}
		})
	}
	if got, err := Decode([]byte("\ufeffa\n\ufeffb")); err != nil || string(got) != "a\nb" {
		t.Errorf("two files that were joined: %q, %v", got, err)
	}
}

func TestDecodingErrorNamesFileAndLine(t *testing.T) {
	utf16 := encodeUTF16(t, unicode.LittleEndian, unicode.UseBOM, "a\nb\nc")
	for name, c := range map[string]struct{ raw, want string }{
		"UTF-16 without a mark": {encodeUTF16(t, unicode.LittleEndian, unicode.IgnoreBOM, "a: 1\n"), "line 1 contains a zero byte"},
		"half a character":      {utf16[:len(utf16)-1], "line 3 is not valid UTF-16"},
	} {
		path := filepath.Join(t.TempDir(), "settings")
		if err := os.WriteFile(path, []byte(c.raw), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := ReadFile(path)
		if !errors.Is(err, ErrEncoding) || !strings.Contains(err.Error(), path+": "+c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("a"))
	f.Add([]byte("\xff\xfea\x00"))
	f.Add([]byte("\xfe\xff\xd8\x00"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		text, err := Decode(raw)
		if err != nil {
			return
		}
		if strings.Contains(string(text), "\x00") {
			t.Errorf("%q has a zero byte", text)
		}
		if len(raw) > 1 && (raw[0] == 0xff && raw[1] == 0xfe || raw[0] == 0xfe && raw[1] == 0xff) && !utf8.Valid(text) {
			t.Errorf("UTF-16 became %q, which is not UTF-8", text)
		}
	})
}

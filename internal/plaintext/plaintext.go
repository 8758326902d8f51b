// Package plaintext reads text files that people have saved in an editor. It decodes UTF-16 and
// removes byte-order marks. It doesn't guess: text without such a mark is UTF-8.
package plaintext

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrEncoding is wrapped by every error about text that can't be decoded.
var ErrEncoding = errors.New("save the file as UTF-8")

const utf8BOM = "\ufeff"

// ReadFile reads a text file and decodes it.
func ReadFile(path string) ([]byte, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

// Decode returns the text as UTF-8 without byte-order marks.
func Decode(raw []byte) ([]byte, error) {
	text, _, err := transform.Bytes(newBOMDecoder(), raw)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, ErrEncoding)
	}
	if at := bytes.IndexByte(text, 0); at >= 0 {
		return nil, fmt.Errorf("line %d contains a zero byte, as in UTF-16 without a byte-order mark: %w", lineNumberAt(text, at), ErrEncoding)
	}
	if isUTF16 := len(raw) > 1 && (raw[0] == 0xff || raw[0] == 0xfe); isUTF16 {
		if at := bytes.Index(text, []byte("\ufffd")); at >= 0 {
			return nil, fmt.Errorf("line %d is not valid UTF-16: %w", lineNumberAt(text, at), ErrEncoding)
		}
	}
	// Concatenated files have byte-order marks in the middle.
	text = bytes.ReplaceAll(text, []byte("\n"+utf8BOM), []byte("\n"))
	return bytes.TrimPrefix(text, []byte(utf8BOM)), nil
}

// NewReader returns a reader that decodes r like Decode does, but without checking for zero bytes and invalid
// UTF-16.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, newBOMDecoder()) }

func newBOMDecoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

func lineNumberAt(text []byte, offset int) int { return 1 + bytes.Count(text[:offset], []byte("\n")) }

package settings

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/util/json"
	"sigs.k8s.io/yaml"
)

var (
	documentStartPattern = regexp.MustCompile(`^---(\s|$)`)
	falseSpacePattern    = regexp.MustCompile(`^[ -]*[\w./-]+:[^ \PZ]`)
	parserErrorPattern   = regexp.MustCompile(`(?s)^(?:.*?line (\d+): |yaml: )?([^\n]*)`)
)

// unmarshalYAML decodes YAML or JSON. Integers stay integers, as the API server's validation requires.
func unmarshalYAML(text []byte, into any) error {
	convert := yaml.YAMLToJSONStrict
	if bytes.Contains(text, []byte("<<:")) { // the strict parser takes a key that overrides a merged one for a duplicate
		convert = yaml.YAMLToJSON
	}
	raw, err := convert(text)
	if err != nil {
		return err
	}
	return json.Unmarshal(raw, into)
}

// parseDocuments decodes all documents of a YAML or JSON file. An error names the line, the cause and the fix.
func parseDocuments(file []byte) (documents []any, err error) {
	lines := strings.Split(decodeText(file), "\n")
	if err := checkCharacters(lines); err != nil {
		return nil, err
	}
	start := 0
	for end := 1; end <= len(lines); end++ {
		if end < len(lines) && (!documentStartPattern.MatchString(lines[end]) || strings.HasPrefix(lines[end-1], "%")) {
			continue
		}
		// Empty lines in front make the parser count from the top of the file. It names no line for an error in
		// its first line, so there is one more.
		text := strings.Repeat("\n", start+1) + strings.Join(lines[start:end], "\n") + "\n"
		var document any
		if err := unmarshalYAML([]byte(text), &document); err != nil {
			return nil, explainSyntaxError(err, lines[:end])
		}
		documents, start = append(documents, document), end
	}
	return documents, nil
}

// decodeText returns a file as UTF-8 with Unix line ends. Windows PowerShell redirects output as UTF-16.
func decodeText(file []byte) string {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(file, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(file, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	}
	text := string(file)
	if order != nil {
		units := make([]uint16, len(file)/2)
		for i := range units {
			units[i] = order.Uint16(file[2*i:])
		}
		text = string(utf16.Decode(units))
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimPrefix(text, "\ufeff"))
}

// checkCharacters finds characters that the parser rejects without a line, or takes for a part of a name.
func checkCharacters(lines []string) error {
	for i, line := range lines {
		first, _ := utf8.DecodeRuneInString(strings.TrimLeft(line, " \t"))
		switch {
		case !utf8.ValidString(line), strings.ContainsFunc(line, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }):
			return fmt.Errorf("line %d has a control character, or isn't UTF-8. Save the file as plain text in UTF-8", i+1)
		case unicode.IsSpace(first):
			return fmt.Errorf("line %d is indented with the character %U, which only looks like a space. Indent with spaces", i+1, first)
		case falseSpacePattern.MatchString(line):
			return fmt.Errorf("line %d has a character after the colon that only looks like a space. Replace it with a space", i+1)
		}
	}
	return nil
}

// explainSyntaxError turns an error of the parser into advice. lines end with the document that has the error.
func explainSyntaxError(err error, lines []string) error {
	m := parserErrorPattern.FindStringSubmatch(err.Error())
	cause := m[2]
	n, convErr := strconv.Atoi(m[1])
	if convErr != nil {
		return fmt.Errorf("this isn't valid YAML: %s", cause)
	}
	// The parser counts from 0 for errors of structure, and from 1 for all others. parseDocuments has put one
	// line in front.
	if !strings.HasPrefix(cause, "did not find expected") {
		n--
	}
	n = min(max(n, 1), len(lines))
	line := lines[n-1]
	content := strings.TrimLeft(line, " \t")
	fix := "Check the indentation, the colons and the quotes there and in the line before"
	switch {
	case strings.Contains(line[:len(line)-len(content)], "\t") && !strings.Contains(cause, "expected"):
		return fmt.Errorf("line %d is indented with a tab, which YAML doesn't allow. Indent with spaces", n)
	case strings.Contains(cause, "already set"):
		fix = "Remove one of the two"
	case strings.HasPrefix(content, "```"):
		fix = "Remove the lines with ``` around the YAML"
	case strings.Contains(cause, "end of stream"):
		fix = "Close the quote that is open in this line or an earlier one"
	case strings.Contains(cause, "expected ','"):
		fix = "Add the comma or the bracket there or in the line before"
	case strings.Contains(cause, "cannot start any token"):
		fix = "Put the value in quotes"
	}
	return fmt.Errorf("line %d isn't valid YAML: %s. %s", n, cause, fix)
}

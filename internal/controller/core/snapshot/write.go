package snapshot

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Write writes what v points to as JSON.
func Write[T any](c Codec, to io.Writer, v *T) error {
	w := &writer{Codec: c, to: bufio.NewWriterSize(to, 64<<10), known: map[reference]int{}, structs: map[reflect.Type][]field{}}
	if err := w.value(reflect.ValueOf(v).Elem()); err != nil {
		return err
	}
	return w.to.Flush()
}

type writer struct {
	Codec
	to      *bufio.Writer
	buffer  []byte
	known   map[reference]int
	structs map[reflect.Type][]field
}

// field is a field of a struct.
type field struct {
	index int
	name  string // as the key of a JSON object: "Name":
}

func (w *writer) fields(t reflect.Type) ([]field, error) {
	all, known := w.structs[t]
	if known {
		return all, nil
	}
	for i := range t.NumField() {
		f := t.Field(i)
		if f.Type.Kind() == reflect.Func {
			continue
		}
		name := FieldName(t, f)
		if name == "" {
			return nil, fmt.Errorf("snapshot: the field %s of %s needs the tag snapshot or json", f.Name, t)
		}
		all = append(all, field{i, strconv.Quote(name) + ":"})
	}
	w.structs[t] = all
	return all, nil
}

func (w *writer) text(s string) { _, _ = w.to.WriteString(s) } // Flush returns the first error

func (w *writer) value(v reflect.Value) error {
	w.buffer = w.buffer[:0]
	switch v.Kind() {
	case reflect.Bool:
		w.buffer = strconv.AppendBool(w.buffer, v.Bool())
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		w.buffer = strconv.AppendInt(w.buffer, v.Int(), 10)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		w.buffer = strconv.AppendUint(w.buffer, v.Uint(), 10)
	case reflect.Float32, reflect.Float64: // JSON has no infinite numbers
		w.buffer = strconv.AppendFloat(append(w.buffer, '"'), v.Float(), 'g', -1, 64)
		w.buffer = append(w.buffer, '"')
	case reflect.String:
		w.buffer = appendText(w.buffer, v.String())
	case reflect.Struct:
		return w.object(v)
	case reflect.Array:
		return w.list(v)
	case reflect.Interface:
		if v.IsNil() {
			w.text("null")
			return nil
		}
		kind, err := w.Kinds.NameOf(v.Elem().Type())
		if err != nil {
			return err
		}
		w.text("[" + strconv.Quote(kind) + ",")
		err = w.value(addressable(v.Elem()))
		w.text("]")
		return err
	case reflect.Pointer, reflect.Map, reflect.Slice:
		return w.reference(v)
	default:
		return fmt.Errorf("snapshot: a %s can't be written", v.Type())
	}
	_, _ = w.to.Write(w.buffer)
	return nil
}

func appendText(to []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c == '"' || c == '\\' || c >= utf8.RuneSelf {
			quoted, _ := json.Marshal(s) // a string has no errors
			return append(to, quoted...)
		}
	}
	return append(append(append(to, '"'), s...), '"')
}

func (w *writer) object(v reflect.Value) error {
	if v.Type() == timeType {
		at, layout := v.Interface().(time.Time), localTime
		if at.Location() == time.UTC {
			layout = time.RFC3339Nano
		}
		w.buffer = at.AppendFormat(append(w.buffer, '"'), layout)
		_, _ = w.to.Write(append(w.buffer, '"'))
		return nil
	}
	if replace := w.Replace[v.Type()]; replace != nil {
		v = addressable(reflect.ValueOf(replace(v.Interface())))
	}
	fields, err := w.fields(v.Type())
	if err != nil {
		return err
	}
	separator := "{"
	for _, f := range fields {
		is := v.Field(f.index)
		if is.IsZero() {
			continue
		}
		w.text(separator)
		w.text(f.name)
		separator = ","
		if err := w.value(open(is)); err != nil {
			return err
		}
	}
	if separator == "{" {
		w.text("{")
	}
	w.text("}")
	return nil
}

func (w *writer) reference(v reflect.Value) error {
	if v.IsNil() {
		w.text("null")
		return nil
	}
	if v.Kind() == reflect.Slice && v.Len() == 0 {
		w.text("[]")
		return nil
	}
	r := referenceOf(v)
	if number, known := w.known[r]; known {
		w.text(strconv.Itoa(number))
		return nil
	}
	w.known[r] = len(w.known) + 1
	w.text("[" + strconv.Itoa(len(w.known)) + ",")
	var err error
	switch v.Kind() {
	case reflect.Pointer:
		err = w.value(v.Elem())
	case reflect.Map:
		err = w.entries(v)
	default:
		err = w.list(v)
	}
	w.text("]")
	return err
}

func (w *writer) list(v reflect.Value) error {
	separator := "["
	for i := range v.Len() {
		w.text(separator)
		separator = ","
		if err := w.value(v.Index(i)); err != nil {
			return err
		}
	}
	if separator == "[" {
		w.text("[")
	}
	w.text("]")
	return nil
}

// entries writes a map as a list of keys and values, sorted by key, so that the same value always
// leads to the same text.
func (w *writer) entries(v reflect.Value) error {
	type entry struct {
		key   reflect.Value
		order string
	}
	all := make([]entry, 0, v.Len())
	for _, key := range v.MapKeys() {
		order := key.String()
		if key.Kind() != reflect.String {
			order = fmt.Sprint(key)
		}
		all = append(all, entry{key, order})
	}
	slices.SortFunc(all, func(a, b entry) int { return strings.Compare(a.order, b.order) })
	separator := "["
	for _, e := range all {
		w.text(separator)
		separator = ","
		if err := w.value(addressable(e.key)); err != nil {
			return err
		}
		w.text(",")
		if err := w.value(addressable(v.MapIndex(e.key))); err != nil {
			return err
		}
	}
	if separator == "[" {
		w.text("[")
	}
	w.text("]")
	return nil
}

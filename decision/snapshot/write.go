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
	w := &writer{Codec: c, out: bufio.NewWriterSize(to, 64<<10), refIDs: map[referenceKey]int{}, fieldsByType: map[reflect.Type][]structField{}}
	if err := w.writeValue(reflect.ValueOf(v).Elem()); err != nil {
		return err
	}
	return w.out.Flush()
}

type writer struct {
	Codec
	out          *bufio.Writer
	buffer       []byte
	fieldsByType map[reflect.Type][]structField
	// refIDs has the numbers of the references that may occur again. lastRefID is the highest number of all.
	refIDs    map[referenceKey]int
	lastRefID int
	// isInTree is true inside a value of TreeTypes.
	isInTree bool
}

type structField struct {
	index   int
	jsonKey string // the field name with quotes and a colon, ready to be written as a JSON object key
}

func (w *writer) structFields(t reflect.Type) []structField {
	all, known := w.fieldsByType[t]
	if known {
		return all
	}
	for i := range t.NumField() {
		f := t.Field(i)
		if f.Type.Kind() == reflect.Func || IsCache(f) {
			continue
		}
		all = append(all, structField{i, strconv.Quote(FieldName(t, f)) + ":"})
	}
	w.fieldsByType[t] = all
	return all
}

func (w *writer) writeRaw(s string) { _, _ = w.out.WriteString(s) } // the error is ignored here, because Flush returns it

func (w *writer) writeValue(v reflect.Value) error {
	w.buffer = w.buffer[:0]
	switch v.Kind() {
	case reflect.Bool:
		w.buffer = strconv.AppendBool(w.buffer, v.Bool())
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		w.buffer = strconv.AppendInt(w.buffer, v.Int(), 10)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		w.buffer = strconv.AppendUint(w.buffer, v.Uint(), 10)
	case reflect.Float32, reflect.Float64: // write floats as strings, because JSON numbers can't represent infinity
		w.buffer = strconv.AppendFloat(append(w.buffer, '"'), v.Float(), 'g', -1, 64)
		w.buffer = append(w.buffer, '"')
	case reflect.String:
		w.buffer = appendJSONString(w.buffer, v.String())
	case reflect.Struct:
		return w.writeStruct(v)
	case reflect.Array:
		return w.writeList(v)
	case reflect.Interface:
		if v.IsNil() {
			w.writeRaw("null")
			return nil
		}
		kind, err := w.InterfaceTypes.NameOf(v.Elem().Type())
		if err != nil {
			return err
		}
		w.writeRaw("[" + strconv.Quote(kind) + ",")
		err = w.writeValue(addressable(v.Elem()))
		w.writeRaw("]")
		return err
	case reflect.Pointer, reflect.Map, reflect.Slice:
		return w.writeReference(v)
	default:
		return fmt.Errorf("snapshot: a %s can't be written", v.Type())
	}
	_, _ = w.out.Write(w.buffer)
	return nil
}

func appendJSONString(to []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c == '"' || c == '\\' || c >= utf8.RuneSelf {
			quoted, _ := json.Marshal(s) // encoding a string can't fail
			return append(to, quoted...)
		}
	}
	return append(append(append(to, '"'), s...), '"')
}

func (w *writer) writeStruct(v reflect.Value) error {
	if v.Type() == timeType {
		at, layout := v.Interface().(time.Time), localTimeLayout
		if at.Location() == time.UTC {
			layout = time.RFC3339Nano
		}
		w.buffer = at.AppendFormat(append(w.buffer, '"'), layout)
		_, _ = w.out.Write(append(w.buffer, '"'))
		return nil
	}
	if replace := w.WriteTransforms[v.Type()]; replace != nil {
		v = addressable(reflect.ValueOf(replace(v.Interface())))
	}
	if !w.isInTree && slices.Contains(w.TreeTypes, v.Type()) {
		w.isInTree = true
		defer func() { w.isInTree = false }()
	}
	fields := w.structFields(v.Type())
	separator := "{"
	for _, f := range fields {
		value := v.Field(f.index)
		if value.IsZero() {
			continue
		}
		w.writeRaw(separator)
		w.writeRaw(f.jsonKey)
		separator = ","
		if err := w.writeValue(makeAccessible(value)); err != nil {
			return err
		}
	}
	if separator == "{" {
		w.writeRaw("{")
	}
	w.writeRaw("}")
	return nil
}

func (w *writer) writeReference(v reflect.Value) error {
	if v.IsNil() {
		w.writeRaw("null")
		return nil
	}
	if v.Kind() == reflect.Slice && v.Len() == 0 {
		w.writeRaw("[]")
		return nil
	}
	if !w.isInTree {
		r := referenceKeyOf(v)
		if number, known := w.refIDs[r]; known {
			w.writeRaw(strconv.Itoa(number))
			return nil
		}
		w.refIDs[r] = w.lastRefID + 1
	}
	w.lastRefID++
	w.buffer = strconv.AppendInt(append(w.buffer, '['), int64(w.lastRefID), 10)
	_, _ = w.out.Write(append(w.buffer, ','))
	var err error
	switch v.Kind() {
	case reflect.Pointer:
		err = w.writeValue(v.Elem())
	case reflect.Map:
		err = w.writeMapEntries(v)
	default:
		err = w.writeList(v)
	}
	w.writeRaw("]")
	return err
}

func (w *writer) writeList(v reflect.Value) error {
	separator := "["
	for i := range v.Len() {
		w.writeRaw(separator)
		separator = ","
		if err := w.writeValue(v.Index(i)); err != nil {
			return err
		}
	}
	if separator == "[" {
		w.writeRaw("[")
	}
	w.writeRaw("]")
	return nil
}

// writeMapEntries writes a map as a list of keys and values, sorted by key, so that the same value always
// leads to the same text.
func (w *writer) writeMapEntries(v reflect.Value) error {
	type entry struct {
		key     reflect.Value
		sortKey string
	}
	all := make([]entry, 0, v.Len())
	for _, key := range v.MapKeys() {
		sortKey := key.String()
		if key.Kind() != reflect.String {
			sortKey = fmt.Sprint(key)
		}
		all = append(all, entry{key, sortKey})
	}
	slices.SortFunc(all, func(a, b entry) int { return strings.Compare(a.sortKey, b.sortKey) })
	key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem() // writeValue needs addresses
	separator := "["
	for _, e := range all {
		w.writeRaw(separator)
		separator = ","
		key.Set(e.key)
		value.Set(v.MapIndex(e.key))
		if err := w.writeValue(key); err != nil {
			return err
		}
		w.writeRaw(",")
		if err := w.writeValue(value); err != nil {
			return err
		}
	}
	if separator == "[" {
		w.writeRaw("[")
	}
	w.writeRaw("]")
	return nil
}

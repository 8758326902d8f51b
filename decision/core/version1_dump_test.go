package core

import (
	"reflect"
	"testing"
)

type node struct {
	Name  string `json:"id"`
	Ports []int
	Next  *node
}

func TestRead(t *testing.T) {
	a := &node{Name: "a", Ports: []int{80}}
	for _, tt := range []struct {
		name, text string
		want       map[string]*node // nil for an error
	}{
		{"a shared value", `{"nodes":[1,["x",[2,{"ID":"a","ports":[3,[80]]}],"y",2]]}`, map[string]*node{"x": a, "y": a}},
		{"a value that a skipped field has", `{"counts":[1,[2,5]],"old":[2,{"id":"a","Ports":[3,[80]],"gone":1}],"nodes":[4,["x",2]]}`, map[string]*node{"x": a}},
		{"a missing value", `{"nodes":[1,["x",2]]}`, nil},
		{"a value of another type", `{"nodes":[1,["x",1]]}`, nil},
		{"a value that contains itself", `{"old":[2,{"Ports":2}],"nodes":[3,["x",2]]}`, nil},
		{"a dump that is cut off", `{"nodes":[1,["x"`, nil},
	} {
		var got struct{ Nodes map[string]*node }
		err := readDump([]byte(tt.text), &got)
		if (err != nil) != (tt.want == nil) || err == nil && !reflect.DeepEqual(got.Nodes, tt.want) {
			t.Errorf("%s: got %v and the error %v, want %v", tt.name, got.Nodes, err, tt.want)
		}
	}
}

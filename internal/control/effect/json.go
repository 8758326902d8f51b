package effect

import (
	"encoding/json"
	"fmt"
	"reflect"
)

// Named is an effect together with the name of its type, so that it can be read from JSON.
type Named struct{ Effect }

type named struct {
	Kind  string          `json:"kind"`
	Value json.RawMessage `json:"value"`
}

// kinds are the types of effects, by name.
var kinds = map[string]reflect.Type{}

func init() {
	for _, e := range []Effect{
		CreateFailover{}, WriteFailover{}, DeleteFailover{}, Direct{}, Withdraw{}, CountSessions{}, ReadLives{}, Sweep{}, SetLabel{}, SetGate{},
		SetOutOfService{}, TestAdmission{},
		Evict{}, Taint{}, MarkNode{}, WritePresence{}, Keep{}, Forget{}, Unseat{}, AskPermission{}, ReadWorkload{}, StateChanged{}, Event{},
	} {
		kinds[reflect.TypeOf(e).Name()] = reflect.TypeOf(e)
	}
}

// Kind returns the type of effect with a name.
func Kind(name string) (t reflect.Type, known bool) {
	t, known = kinds[name]
	return t, known
}

// MarshalJSON implements json.Marshaler.
func (n Named) MarshalJSON() ([]byte, error) {
	value, err := json.Marshal(n.Effect)
	if err != nil {
		return nil, err
	}
	return json.Marshal(named{reflect.TypeOf(n.Effect).Name(), value})
}

// UnmarshalJSON implements json.Unmarshaler.
func (n *Named) UnmarshalJSON(text []byte) error {
	var is named
	if err := json.Unmarshal(text, &is); err != nil {
		return err
	}
	kind, known := kinds[is.Kind]
	if !known {
		return fmt.Errorf("unknown effect %q", is.Kind)
	}
	e := reflect.New(kind)
	if err := json.Unmarshal(is.Value, e.Interface()); err != nil {
		return err
	}
	n.Effect = e.Elem().Interface().(Effect)
	return nil
}

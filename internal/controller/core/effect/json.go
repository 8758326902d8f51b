package effect

import (
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/rollcall-dev/rollcall/internal/controller/core/snapshot"
)

// Named is an effect together with the name of its type, so that it can be read from JSON.
type Named struct{ Effect }

type named struct {
	Kind  string          `json:"kind"`
	Value json.RawMessage `json:"value"`
}

// Kinds are the types of effects by their names in recordings. The names must never change.
var Kinds = snapshot.TypeRegistry{
	"CreateFailover":  reflect.TypeFor[CreateFailover](),
	"WriteFailover":   reflect.TypeFor[WriteFailover](),
	"DeleteFailover":  reflect.TypeFor[DeleteFailover](),
	"Direct":          reflect.TypeFor[Direct](),
	"Withdraw":        reflect.TypeFor[Withdraw](),
	"CountSessions":   reflect.TypeFor[CountSessions](),
	"ReadLives":       reflect.TypeFor[ReadLives](),
	"Sweep":           reflect.TypeFor[Sweep](),
	"SetLabel":        reflect.TypeFor[SetLabel](),
	"SetGate":         reflect.TypeFor[SetGate](),
	"SetOutOfService": reflect.TypeFor[SetOutOfService](),
	"TestAdmission":   reflect.TypeFor[TestAdmission](),
	"Evict":           reflect.TypeFor[Evict](),
	"Taint":           reflect.TypeFor[Taint](),
	"MarkNode":        reflect.TypeFor[MarkNode](),
	"WritePresence":   reflect.TypeFor[WritePresence](),
	"Keep":            reflect.TypeFor[Keep](),
	"Forget":          reflect.TypeFor[Forget](),
	"Unseat":          reflect.TypeFor[Unseat](),
	"AskPermission":   reflect.TypeFor[AskPermission](),
	"ReadWorkload":    reflect.TypeFor[ReadWorkload](),
	"StateChanged":    reflect.TypeFor[StateChanged](),
	"Event":           reflect.TypeFor[Event](),
}

// MarshalJSON implements json.Marshaler.
func (n Named) MarshalJSON() ([]byte, error) {
	value, err := json.Marshal(n.Effect)
	if err != nil {
		return nil, err
	}
	kind, err := Kinds.NameOf(reflect.TypeOf(n.Effect))
	if err != nil {
		return nil, err
	}
	return json.Marshal(named{kind, value})
}

// UnmarshalJSON implements json.Unmarshaler.
func (n *Named) UnmarshalJSON(text []byte) error {
	var is named
	if err := json.Unmarshal(text, &is); err != nil {
		return err
	}
	kind, known := Kinds[is.Kind]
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

package replay

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

func TestStatusWriteDoesNotRestoreDeletedPresence(t *testing.T) {
	o := newObjectModel()
	input := core.ObjectUpdate{Presence: &v1alpha1.Presence{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}}}
	o.adaptRecorded(input)
	input.Deleted = true
	o.adaptRecorded(input)
	_, done := o.applyEffect(time.Time{}, effect.WritePresenceStatus{Presence: types.NamespacedName{Namespace: "shop", Name: "web"}}, func(all []core.Input) {
		t.Errorf("the core gets %+v", all)
	})
	if done {
		t.Error("the status was written")
	}
}

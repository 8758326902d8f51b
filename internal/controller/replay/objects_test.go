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
	o := newKubeObjectModel()
	input := core.ObjectUpdate{Presence: &v1alpha1.Presence{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}}}
	o.adaptRecordedUpdate(input)
	input.Deleted = true
	o.adaptRecordedUpdate(input)
	_, done := o.applyEffect(time.Time{}, effect.WritePresenceStatus{Presence: types.NamespacedName{Namespace: "shop", Name: "web"}}, func(all []core.Input) {
		t.Errorf("the core gets %+v", all)
	})
	if done {
		t.Error("the status was written")
	}
}

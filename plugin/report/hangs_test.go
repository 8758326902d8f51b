package report

import (
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

func TestTheHangReportSaysWhatHelpsAndWhatItLacks(t *testing.T) {
	advised := plugintest.HangAgo("web-1", time.Hour, time.Minute, v1alpha1.ReasonAdvised)
	var full []v1alpha1.Hang
	for i := range v1alpha1.MaxHangs {
		full = append(full, plugintest.HangAgo(fmt.Sprint("web-", i), time.Duration(20-i)*time.Hour, time.Minute, v1alpha1.ReasonMoved))
	}
	uninstalled := plugintest.ServicePresence("web", v1alpha1.ModeAutomatic, plugintest.HangAgo("web-1", time.Hour, 0, v1alpha1.ReasonMoved))
	uninstalled.Status.Conditions, uninstalled.Status.Reason = nil, v1alpha1.ReasonNotRunning
	undone := plugintest.ServicePresence("web", v1alpha1.ModeAutomatic, plugintest.HangAgo("web-1", time.Hour, time.Minute, v1alpha1.ReasonUndone))
	undiverted := plugintest.ServicePresence("web", v1alpha1.ModeAdvise, plugintest.HangAgo("web-1", time.Hour, time.Minute, v1alpha1.ReasonNotFollowing))
	undiverted.Status.Conditions = append(undiverted.Status.Conditions, plugintest.NewCondition(v1alpha1.ConditionDiverted, metav1.ConditionFalse, v1alpha1.ReasonNotFollowing, "Service web strays."))
	withSessions, takenOut := plugintest.ServicePresence("web", v1alpha1.ModeAdvise, advised), advised
	withSessions.Status.Protection, takenOut.Outcome = &v1alpha1.Protection{Hang: "sessions end at 4s"}, "TakenOut"
	for _, c := range []struct {
		name         string
		presence     *v1alpha1.Presence
		since        time.Time
		want, absent string
	}{
		{"a derived Presence is switched by a label", plugintest.ServicePresence("web.derived", v1alpha1.ModeAdvise, advised), time.Time{}, "kubectl label service web rollcall.dev/mode=Automatic", "patch"},
		{"a Presence that is Automatic by now needs no command", plugintest.ServicePresence("web", v1alpha1.ModeAutomatic, advised), time.Time{}, "would act", "To switch"},
		{"advice says what open connections would get", withSessions, time.Time{}, "Open connections would get this: sessions end at 4s.", "moved"},
		{"a pod that has only left its Services has moved no clients", plugintest.ServicePresence("web", v1alpha1.ModeAutomatic, takenOut), time.Time{}, "took the pod out", "moved clients"},
		{"an obstacle needs its own fix", undiverted, time.Time{}, "NotFollowing: Service web strays.", "To switch"},
		{"an undone move isn't a move", undone, time.Time{}, "undid its move\n  Undone: Moving the clients didn't help them, so the pod got clients again. Add pods", "moved clients"},
		{"a full list may lack hangs", plugintest.ServicePresence("web", v1alpha1.ModeAutomatic, full...), plugintest.Ago(24 * time.Hour), "keeps only 16 hangs", "To switch"},
		{"a full list lacks none of a later time", plugintest.ServicePresence("web", v1alpha1.ModeAutomatic, full...), plugintest.Ago(10 * time.Hour), "6 hangs of 6 pods, 6m in total.", "keeps only"},
		{"the report doesn't claim that an unwatched pod still hangs", uninstalled, time.Time{}, "doesn't watch these pods now (NotRunning)", "still hangs"},
	} {
		t.Run(c.name, func(t *testing.T) {
			text := HangFormat{}.Text(ForHangs([]v1alpha1.Presence{*c.presence}, c.since, plugintest.Now), "")
			if !strings.Contains(text, c.want) || strings.Contains(text, c.absent) {
				t.Errorf("want %q and not %q in\n%s", c.want, c.absent, text)
			}
		})
	}
}

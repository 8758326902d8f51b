package optout

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// object reads a text such as "pod label rollcall.dev/mode=Off annotation a=b".
func object(text string) metav1.Object {
	words := strings.Fields(text)
	meta := metav1.ObjectMeta{}
	for i := 1; i < len(words); i += 2 {
		key, value, _ := strings.Cut(words[i+1], "=")
		if words[i] == "label" {
			metav1.SetMetaDataLabel(&meta, key, value)
		} else {
			metav1.SetMetaDataAnnotation(&meta, key, value)
		}
	}
	switch words[0] {
	case "pod":
		return &corev1.Pod{ObjectMeta: meta}
	case "deployment":
		return &appsv1.Deployment{ObjectMeta: meta}
	case "statefulset":
		return &appsv1.StatefulSet{ObjectMeta: meta}
	}
	return &corev1.Service{ObjectMeta: meta}
}

var (
	automatic, advise, off  = Choice{Mode: "Automatic"}, Choice{Mode: "Advise"}, Choice{Mode: "Off"}
	failoverOff, preStopOff = Choice{FailoverOff: true}, Choice{PreStopOff: true}
)

func TestAnUnknownOptOutCountsAndIsReported(t *testing.T) {
	for _, c := range []struct {
		object   string
		want     Choice
		reported string
	}{
		{"service label app=web label example.com/mode=Off", Choice{}, ""},
		{"service label rollcall.dev/mode=AUTOMATIC", automatic, ""},
		{"service label rollcall.dev/mode=advise", advise, ""},
		{"service label rollcall.dev/mode=false", off, ""},
		{"service label rollcall.dev/failover=OFF", failoverOff, ""},
		{"pod annotation rollcall.dev/prestop=off", preStopOff, ""},
		{"pod annotation rollcall.dev/prestop-added=5s", Choice{}, ""},
		{"pod label rollcall.dev/mode=Automatic", Choice{}, ""},
		{"deployment label rollcall.dev/mode=Automatic", Choice{}, ""},

		{"service label rollcall.dev/mode=auto", advise, `label rollcall.dev/mode="auto" here, and takes it for the mode Advise`},
		{"service label rollcall.dev/mode=", advise, "mode Advise"},
		{"service label rollcall.dev/Mode=Off", off, "mode Off"},
		{"service label rollcall.dev/mode=Automatic annotation rollcall.dev/mode=Off", off, "annotation"},
		{"service label rollcall.dev/Mode=Automatic", Choice{}, "ignores it"},
		{"service annotation rollcall.dev/mode=Automatic", Choice{}, "ignores it"},
		{"service label rollcall.dev/failover=no", failoverOff, "moves no clients"},
		{"service label rollcall.dev/failover=Automatic", failoverOff, "moves no clients"},
		{"service annotation Rollcall.dev/failover=Off", failoverOff, "moves no clients"},
		{"service annotation rollcall.dev/prestop=Off", preStopOff, "on the pod template"},
		{"pod annotation rollcall.dev/prestop=0", preStopOff, "adds no preStop hook"},
		{"pod annotation rollcall.dev/preStop=Off", preStopOff, "adds no preStop hook"},
		{"pod annotation rollcall.dev/pre-stop=Off", preStopOff, "adds no preStop hook"},
		{"pod label rollcall.dev/prestop=Off", preStopOff, "use the annotation"},
		{"pod label rollcall.dev/mode=Off", off, "on the Service or its namespace"},
		{"deployment label rollcall.dev/mode=Off", off, "on the Service or its namespace"},
		{"deployment annotation rollcall.dev/prestop=Off", preStopOff, "on the pod template"},
		{"statefulset label rollcall.dev/failover=Off", failoverOff, "moves no clients"},
	} {
		t.Run(c.object, func(t *testing.T) {
			o := object(c.object)
			if got := Of(o); got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
			switch got := Mistakes(o); {
			case c.reported == "" && len(got) > 0:
				t.Errorf("got the mistakes %v, want none", got)
			case c.reported != "" && (len(got) != 1 || !strings.Contains(got[0].Message, c.reported)):
				t.Errorf("got the mistakes %v, want one with %q", got, c.reported)
			}
		})
	}
}

func TestTheCarefulChoiceWins(t *testing.T) {
	for _, c := range []struct {
		name                       string
		first, second, namespace   Choice
		isAutomatic, keeps, isHook bool
	}{
		{name: "no label says nothing"},
		{name: "an unlabelled Service is no Advise", first: automatic, isAutomatic: true, isHook: true},
		{name: "Advise on another Service holds", first: automatic, second: advise, keeps: true},
		{name: "Off on another Service holds", first: off, second: automatic, keeps: true},
		{name: "the namespace decides for unlabelled Services", namespace: advise, keeps: true},
		{name: "a Service overrides the mode of its namespace", first: automatic, namespace: off, isAutomatic: true, isHook: true},
		{name: "a Service doesn't override failover=Off", first: automatic, namespace: failoverOff, keeps: true},
		{name: "prestop only concerns the hook", first: preStopOff, namespace: automatic, isAutomatic: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := c.first.And(c.second).Within(c.namespace)
			if got.IsAutomatic() != c.isAutomatic || got.KeepsClients() != c.keeps || got.WantsPreStop() != c.isHook {
				t.Errorf("got %+v", got)
			}
		})
	}
}

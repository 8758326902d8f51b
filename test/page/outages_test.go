package page

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
)

func TestThePageNamesADeadNode(t *testing.T) {
	c := threeTiers()
	p := openCluster(t, c)
	p.waitForText("Everything is alive")
	c.change(func() {
		c.deadNodes = []explain.Member{{Name: "node2", State: "Dead", Since: time.Now(), Message: "its peers get no answer"}}
	})
	p.waitForText("1 node is dead")
	p.waitForText("2 of 3 nodes alive")
	p.waitForText("its peers get no answer")
	p.expectAll("h1 .well")
}

func TestThePageVouchesForNothingWithoutAController(t *testing.T) {
	c := threeTiers()
	p := openCluster(t, c)
	p.waitForText("Everything is alive")
	c.change(func() { c.lacksController = true })
	p.waitForText("Only part of the state is known")
	p.expectAll("h1", "Nothing is known to have failed")
}

func TestThePageKeepsTheLastStateWithoutAnAPIServer(t *testing.T) {
	c := threeTiers()
	p := openCluster(t, c)
	p.waitForText("Everything is alive")
	c.apiServer.Close()
	p.waitForText("Below is the last known state")
	p.waitForText("payment")
	p.expectAll("h1", "The state is unknown")
}

func TestThePageSaysHowToEndAPause(t *testing.T) {
	c := threeTiers()
	paused := &c.services["shop/payment"].presence
	paused.Annotations, paused.Status.Reason = map[string]string{v1alpha1.PausedAnnotation: "true"}, v1alpha1.ReasonPaused
	paused.Status.Conditions = append(paused.Status.Conditions, metav1.Condition{
		Type: v1alpha1.ConditionFrozen, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonPaused,
	})
	p := openCluster(t, c)
	p.waitForText("Rollcall wouldn't act on every failure")
	p.waitForText("Rollcall is paused for this Presence")
	p.waitForText("kubectl presence resume payment.derived -n shop")
}

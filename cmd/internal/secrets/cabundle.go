package secrets

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	typedadmissionv1 "k8s.io/client-go/kubernetes/typed/admissionregistration/v1"
)

// webhookConfigWaitTimeout is how long to wait for the MutatingWebhookConfiguration to exist. Helm creates
// that object after the Job that runs this command.
const webhookConfigWaitTimeout = 2 * time.Minute

// WriteCABundle makes the API server trust the webhook's certificate: it writes the CA into all webhooks of
// the named configuration.
func (m *Issuer) WriteCABundle(ctx context.Context, api typedadmissionv1.MutatingWebhookConfigurationInterface, name string) error {
	secret, err := m.Secrets.Get(ctx, m.NamePrefix+webhookSecretSuffix, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("reading the webhook's authority: %w", err)
	}
	authority := secret.Data["ca.crt"]
	err = wait.PollUntilContextTimeout(ctx, time.Second, webhookConfigWaitTimeout, true, func(ctx context.Context) (bool, error) {
		configuration, err := api.Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		// Use a patch, because an update would drop the fields that a newer Kubernetes has added.
		var operations []any
		for i, w := range configuration.Webhooks {
			if !bytes.Equal(w.ClientConfig.CABundle, authority) {
				operations = append(operations, map[string]any{"op": "add", "path": fmt.Sprintf("/webhooks/%d/clientConfig/caBundle", i), "value": authority})
			}
		}
		if len(operations) == 0 {
			return true, nil
		}
		patch, err := json.Marshal(operations)
		if err != nil {
			return false, err
		}
		if _, err := api.Patch(ctx, name, types.JSONPatchType, patch, metav1.PatchOptions{}); err != nil {
			return false, err
		}
		m.Log.Info("Wrote the authority into the webhook's configuration", "configuration", name)
		return true, nil
	})
	if wait.Interrupted(err) && ctx.Err() == nil {
		return fmt.Errorf("MutatingWebhookConfiguration %s doesn't exist, so the API server doesn't call Rollcall. Run helm upgrade to create it", name)
	}
	if err != nil {
		return fmt.Errorf("writing the caBundle of MutatingWebhookConfiguration %s: %w", name, err)
	}
	return nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	kube "sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func smokeTestCommand() *cobra.Command {
	var o struct {
		commonOptions
		kubeOptions
		tlsClientOptions
		presenceName, clientID string
		serverAddresses        []string
		tokenFile              string
		timeout                time.Duration
	}
	cmd := &cobra.Command{
		Use:   "try",
		Short: "Connect one client, to test the installation",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c flagValidator
			o.commonOptions.validate(&c)
			o.tlsClientOptions.validate(&c)
			c.validateAddresses("servers", o.serverAddresses)
			namespace, name, err := wire.ParseUserName(o.presenceName)
			if err != nil {
				c.addErrorf("presence", "%q is not namespace/name", o.presenceName)
			}
			if o.timeout <= 0 {
				c.addErrorf("timeout", "%s must be more than 0s", o.timeout)
			}
			if err := c.err(); err != nil {
				return err
			}
			config, err := o.restConfig()
			if err != nil {
				return err
			}
			scheme := runtime.NewScheme()
			if err := v1alpha1.AddToScheme(scheme); err != nil {
				return err
			}
			log := o.newLogger()
			t := smokeTest{presence: kube.ObjectKey{Namespace: namespace, Name: name}}
			t.clientConfig = client.Config{
				Servers: o.serverAddresses, Presence: o.presenceName, ClientID: o.clientID, Interval: 2 * time.Second, Logger: log,
			}
			if o.tokenFile != "" {
				t.clientConfig.Token = client.TokenFile(o.tokenFile)
			}
			if t.clientConfig.Dialer, err = o.tlsDialer(log); err != nil {
				return err
			}
			if err := t.clientConfig.Validate(); err != nil {
				return err
			}
			return runComponent(cmd.Context(), func(ctx context.Context, _ *errgroup.Group) error {
				if t.kubeReader, err = kube.New(config, kube.Options{Scheme: scheme}); err != nil {
					return err
				}
				ctx, cancel := context.WithTimeout(ctx, o.timeout)
				defer cancel()
				return t.run(ctx, o.timeout)
			})
		},
	}
	f := cmd.Flags()
	o.commonOptions.addFlags(f)
	o.kubeOptions.addFlags(f)
	o.tlsClientOptions.addFlags(f)
	hostname, _ := os.Hostname()
	f.StringVar(&o.presenceName, "presence", "", "Presence for the client, `namespace/name`")
	f.StringVar(&o.clientID, "id", hostname, "`ID` of the client")
	f.StringSliceVar(&o.serverAddresses, "servers", nil, "`addresses` of heartbeat servers, host:port, comma separated")
	f.StringVar(&o.tokenFile, "token-file", "", "`file` with the client's token; empty: none")
	f.DurationVar(&o.timeout, "timeout", time.Minute, "fail after this time")
	return cmd
}

// smokeTest checks an installation by connecting a test client, and waiting until the status of the client's
// Presence counts that client.
type smokeTest struct {
	clientConfig client.Config
	presence     kube.ObjectKey
	kubeReader   kube.Reader
}

func (t smokeTest) run(ctx context.Context, timeout time.Duration) error {
	begin := time.Now()
	c, err := client.Dial(ctx, t.clientConfig)
	if err != nil {
		return fmt.Errorf("could not connect to any of %s within %s: %w", strings.Join(t.clientConfig.Servers, ", "), timeout, err)
	}
	defer func() { _ = c.Close() }()
	address, server := c.Server()
	fmt.Printf("Connected to %s at %s after %s\n", server, address, time.Since(begin).Round(time.Millisecond))

	lastErr := errors.New("it counts 0 clients")
	err = wait.PollUntilContextCancel(ctx, 200*time.Millisecond, true, func(ctx context.Context) (bool, error) {
		var p v1alpha1.Presence
		if err := t.kubeReader.Get(ctx, t.presence, &p); err != nil {
			if ctx.Err() == nil {
				lastErr = err
			}
			return false, nil
		}
		return p.Status.Counts.Alive > 0, nil
	})
	if err != nil {
		return fmt.Errorf("the client is connected, but Presence %s didn't count it within %s. Check that the controllers are running: %w", t.presence, timeout, lastErr)
	}
	fmt.Printf("Counted in Presence %s after %s\n", t.presence, time.Since(begin).Round(time.Millisecond))
	return nil
}

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/cmd/internal/check"
	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp"
	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp/grpccall"
)

func checkCommand() *cobra.Command {
	var kube kubeOptions
	var cfg check.Config
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Let a pod of a test Service hang, like kubectl presence check",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c flagValidator
			c.require("namespace", cfg.SystemNamespace)
			if err := c.err(); err != nil {
				return err
			}
			config, err := kube.restConfig()
			if err != nil {
				return err
			}
			if cfg.API, err = check.NewClient(config); err != nil {
				return err
			}
			cfg.Out = cmd.OutOrStdout()
			if err := check.Run(cmd.Context(), cfg); err != nil {
				return commandError{err}
			}
			return nil
		},
	}
	f := cmd.Flags()
	kube.addFlags(f)
	f.StringVar(&cfg.SystemNamespace, "namespace", "", "`namespace` of the installation")
	f.StringVar(&cfg.Namespace, "scratch-namespace", "", "`namespace` for the test Service, with the label rollcall.dev/check. The command deletes it at the end; empty: it creates one")
	f.BoolVar(&cfg.AllowDisabled, "allow-disabled", false, "succeed even if a Helm value turns a step off")
	return cmd
}

func checkPodCommand() *cobra.Command {
	var serviceAddress, victim string
	cmd := &cobra.Command{
		Use:   "check-pod",
		Short: "Run the server or the client of the check's test Service",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runComponent(cmd.Context(), func(ctx context.Context, _ *errgroup.Group) error {
				if serviceAddress == "" {
					return runCheckApplication(ctx)
				}
				return runCheckClient(ctx, serviceAddress, victim)
			})
		},
	}
	cmd.Flags().StringVar(&serviceAddress, "service", "", "run the client, and connect to this `address`; empty: run the server")
	cmd.Flags().StringVar(&victim, "hang", "", "`pod` that the client makes hang")
	return cmd
}

func runCheckApplication(ctx context.Context) error {
	name, err := os.Hostname()
	if err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint(":", testapp.Port))
	if err != nil {
		return err
	}
	return testapp.Serve(ctx, l, name, testapp.StopProcess)
}

// runCheckClient writes the client's result into the status of its pod.
func runCheckClient(ctx context.Context, address, victim string) error {
	dial := func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", address) }
	result, err := json.Marshal(testapp.RunClient(ctx, dial, grpccall.Open, victim))
	if err != nil {
		return err
	}
	return os.WriteFile(corev1.TerminationMessagePathDefault, result, 0o600)
}

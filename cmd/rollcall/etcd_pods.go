package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/rollcall-dev/rollcall/controllers/pause"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/store/etcdbootstrap"
)

// This file gives access to the pods of an etcd cluster without volumes, in order to repair the cluster.
// Package etcdbootstrap decides on the repair.

// etcdMembersAnnotation is the annotation on Rollcall's ConfigMap that stores the etcdbootstrap.ClusterState
// as JSON.
const etcdMembersAnnotation = "rollcall.dev/etcd-members"

// etcdPods gives package etcdbootstrap access to the pods of etcd's members, and to the cluster state
// in the installation's ConfigMap.
type etcdPods struct {
	API       typedcorev1.CoreV1Interface
	Namespace string
}

// GetState returns the stored state of the etcd cluster, and the resourceVersion of the ConfigMap that holds
// it.
func (m etcdPods) GetState(ctx context.Context) (r etcdbootstrap.ClusterState, version string, err error) {
	held, err := m.API.ConfigMaps(m.Namespace).Get(ctx, pause.ConfigMap, metav1.GetOptions{})
	if err != nil {
		return r, "", err
	}
	if text := held.Annotations[etcdMembersAnnotation]; text != "" {
		if err := json.Unmarshal([]byte(text), &r); err != nil {
			return r, "", fmt.Errorf("the annotation %s of ConfigMap %s can't be read. Remove it: %w", etcdMembersAnnotation, pause.ConfigMap, err)
		}
	}
	return r, held.ResourceVersion, nil
}

// UpdateState stores the state of the etcd cluster in the ConfigMap. It fails if the ConfigMap's
// resourceVersion is no longer version.
func (m etcdPods) UpdateState(ctx context.Context, r etcdbootstrap.ClusterState, version string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"resourceVersion": version, "annotations": map[string]string{etcdMembersAnnotation: string(text)},
	}})
	if err != nil {
		return err
	}
	_, err = m.API.ConfigMaps(m.Namespace).Patch(ctx, pause.ConfigMap, types.MergePatchType, patch, metav1.PatchOptions{})
	if apierrors.IsConflict(err) {
		return etcdbootstrap.ErrConflict
	}
	return err
}

// PodUIDs returns the UIDs of the named pods that exist, by name.
func (m etcdPods) PodUIDs(ctx context.Context, names []string) (map[string]string, error) {
	uids := map[string]string{}
	for _, name := range names {
		pod, err := m.API.Pods(m.Namespace).Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		uids[name] = string(pod.UID)
	}
	return uids, nil
}

// DeletePod deletes a pod if it still has the given UID. The grace period is short, because the pod's etcd
// can't answer its clients any more. A pod that is already terminating keeps its own grace period.
func (m etcdPods) DeletePod(ctx context.Context, name, uid string) error {
	pod, err := m.API.Pods(m.Namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && pod.DeletionTimestamp != nil {
		return nil
	}
	if err != nil {
		return err
	}
	err = m.API.Pods(m.Namespace).Delete(ctx, name, metav1.DeleteOptions{
		GracePeriodSeconds: new(int64(1)), Preconditions: metav1.NewUIDPreconditions(uid),
	})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	return err
}

// memberTLSConfig returns the TLS config for connections to the other members of the etcd cluster.
func memberTLSConfig(s *etcdbootstrap.Settings, log *slog.Logger) (*tls.Config, error) {
	if s.CertFile == "" && s.CAFile == "" {
		return nil, nil
	}
	files, err := certificate.NewReloader(certificate.Config{CertFile: s.CertFile, KeyFile: s.KeyFile, CAFile: s.CAFile, Logger: log})
	if err != nil {
		return nil, err
	}
	return files.ClientConfig(""), nil
}

package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ClientsSpec sets how often clients send heartbeats, and when a silent client is offline.
type ClientsSpec struct {
	// Bounds of the time between two heartbeats.
	// +kubebuilder:default={}
	// +optional
	Interval IntervalBounds `json:"interval,omitempty,omitzero"`
	// How many intervals may pass without a heartbeat before the client gets the state Late. Rollcall allows a quarter of
	// an interval more, for jitter.
	// +kubebuilder:default=1
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100
	// +optional
	MissesUntilLate int32 `json:"missesUntilLate,omitempty"`
	// A client is Offline after missesUntilOffline x 1.5 intervals without a heartbeat, plus
	// clients.grace.
	// +kubebuilder:default=1
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100
	// +optional
	MissesUntilOffline int32 `json:"missesUntilOffline,omitempty"`
	// Extra time that Rollcall waits for an overdue heartbeat before it marks the client Offline.
	// +kubebuilder:default="5s"
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('0s') && duration(self) <= duration('1h')",message="clients.grace must be a duration from 0s to 1h, such as 5s"
	// +optional
	Grace *metav1.Duration `json:"grace,omitempty"`
	// What happens when a client sends an MQTT DISCONNECT. With EndLease, the client is Offline at once. With
	// KeepLease, it counts as asleep, and is Offline only if its next heartbeat doesn't come in time. Absent: EndLease.
	// +optional
	OnDisconnect DisconnectPolicy `json:"onDisconnect,omitempty"`
	// How long to keep the record of an offline client.
	// +kubebuilder:default="24h"
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('1m') && duration(self) <= duration('720h')",message="clients.retention must be a duration from 1m to 720h, such as 24h"
	// +optional
	Retention metav1.Duration `json:"retention,omitempty,omitzero"`
	// Makes Rollcall count only the heartbeats that the client has signed. Needs MQTT 5. Absent: every packet counts as
	// a heartbeat.
	// +optional
	SignedBeats *SignedBeats `json:"signedBeats,omitempty"`
}

// DisconnectPolicy sets what happens to the lease of a client that disconnects on purpose.
//
// +kubebuilder:validation:Enum=EndLease;KeepLease
type DisconnectPolicy string

const (
	// DisconnectEndLease marks the client Offline at once.
	DisconnectEndLease DisconnectPolicy = "EndLease"
	// DisconnectKeepLease keeps the client Online until its lease ends, for devices that sleep between heartbeats.
	DisconnectKeepLease DisconnectPolicy = "KeepLease"
)

// SignedBeats sets which signed heartbeats the servers accept.
type SignedBeats struct {
	// How much the client's clock may differ from the heartbeat server's, including the network delay.
	// +kubebuilder:default="30s"
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('1s') && duration(self) <= duration('10m')",message="clients.signedBeats.maxSkew must be a duration from 1s to 10m, such as 30s"
	// +optional
	MaxSkew metav1.Duration `json:"maxSkew,omitempty,omitzero"`
}

// IntervalBounds limits the heartbeat interval that a client may ask for.
//
// +kubebuilder:validation:XValidation:rule="!has(self.min) || !has(self.max) || [self.min, self.max].exists(d, !d.matches('^([0-9]{1,5}(h|m|s)){1,3}$')) || duration(self.min) <= duration(self.max)",message="clients.interval.min must not exceed clients.interval.max: lower the one or raise the other"
// +kubebuilder:validation:XValidation:rule="!has(self.overrides) || !has(self.min) || !has(self.max) || [self.min, self.max].exists(d, !d.matches('^([0-9]{1,5}(h|m|s)){1,3}$')) || self.overrides.all(o, has(o.min) && !o.min.matches('^([0-9]{1,5}(h|m|s)){1,3}$') || has(o.max) && !o.max.matches('^([0-9]{1,5}(h|m|s)){1,3}$') || duration(has(o.min) ? o.min : self.min) <= duration(has(o.max) ? o.max : self.max))",message="clients.interval.overrides: the min of an override must not exceed its max. If you leave one out, clients.interval sets it"
type IntervalBounds struct {
	// The shortest time between two heartbeats. A client that asks for less gets this interval.
	// +kubebuilder:default="1s"
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') && duration(self) >= duration('1s') && duration(self) <= duration('18h')",message="clients.interval.min must be whole seconds from 1s to 18h, such as 30s"
	// +optional
	Min metav1.Duration `json:"min,omitempty,omitzero"`
	// The longest time between two heartbeats. A client that asks for more, or names no interval, gets this one.
	// +kubebuilder:default="10m"
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') && duration(self) >= duration('1s') && duration(self) <= duration('18h')",message="clients.interval.max must be whole seconds from 1s to 18h, such as 10m"
	// +optional
	Max metav1.Duration `json:"max,omitempty,omitzero"`
	// Other bounds for clients that report their network or region. The first match applies.
	// +kubebuilder:validation:MaxItems=32
	// +listType=atomic
	// +optional
	Overrides []IntervalOverride `json:"overrides,omitempty"`
}

// IntervalOverride limits the interval of clients on one kind of network, in one region, or both.
//
// +kubebuilder:validation:XValidation:rule="has(self.network) || has(self.region)",message="an override needs a network, a region or both: to set the interval of all clients, use clients.interval.min and max"
// +kubebuilder:validation:XValidation:rule="has(self.min) || has(self.max)",message="an override needs a min, a max or both"
type IntervalOverride struct {
	// The kind of network: cell, wifi, wired or another word. Absent: any.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=32
	// +kubebuilder:validation:Pattern=`^[A-Za-z0-9._-]+$`
	// +optional
	Network string `json:"network,omitempty"`
	// The region, such as cn. Absent: any. Put "no" in quotes: YAML reads it as false otherwise.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=32
	// +kubebuilder:validation:Pattern=`^[A-Za-z0-9._-]+$`
	// +optional
	Region string `json:"region,omitempty"`
	// The shortest interval for matching clients. Absent: clients.interval.min.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=18
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') && duration(self) >= duration('1s') && duration(self) <= duration('18h')",message="clients.interval.overrides[].min must be whole seconds from 1s to 18h, such as 30s"
	// +optional
	Min metav1.Duration `json:"min,omitempty,omitzero"`
	// The longest interval for matching clients. Absent: clients.interval.max.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=18
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') && duration(self) >= duration('1s') && duration(self) <= duration('18h')",message="clients.interval.overrides[].max must be whole seconds from 1s to 18h, such as 4m30s"
	// +optional
	Max metav1.Duration `json:"max,omitempty,omitzero"`
}

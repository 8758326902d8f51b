package etcdbootstrap

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"sigs.k8s.io/yaml"
)

// The settings in etcd's configuration file that this package reads or changes.
const (
	keyName    = "name"
	keyData    = "data-dir"
	keyCluster = "initial-cluster"
	keyState   = "initial-cluster-state"
	keyToken   = "initial-cluster-token"
)

// Settings of one etcd member.
type Settings struct {
	// Name of the member and of its pod.
	Name string
	// Data is the directory for etcd's data.
	Data string
	// Peers are the URLs at which the members reach each other, by name.
	Peers map[string]string
	// Cert, Key and CA are the files for TLS with etcd's clients. Empty: no TLS.
	Cert, Key, CA string

	all map[string]any
}

// ReadSettings parses etcd's configuration file. Its initial-cluster must list all members.
func ReadSettings(text string) (*Settings, error) {
	s := &Settings{Peers: map[string]string{}}
	var known struct {
		Name     string `json:"name"`
		Data     string `json:"data-dir"`
		Cluster  string `json:"initial-cluster"`
		Security struct {
			Cert string `json:"cert-file"`
			Key  string `json:"key-file"`
			CA   string `json:"trusted-ca-file"`
		} `json:"client-transport-security"`
	}
	if err := yaml.Unmarshal([]byte(text), &s.all); err != nil {
		return nil, err
	}
	if err := yaml.Unmarshal([]byte(text), &known); err != nil {
		return nil, err
	}
	s.Name, s.Data = known.Name, known.Data
	s.Cert, s.Key, s.CA = known.Security.Cert, known.Security.Key, known.Security.CA
	for member := range strings.SplitSeq(known.Cluster, ",") {
		name, url, ok := strings.Cut(strings.TrimSpace(member), "=")
		if !ok || name == "" || url == "" {
			return nil, fmt.Errorf("%s has %q: write NAME=URL for each member, separated by commas", keyCluster, member)
		}
		s.Peers[name] = url
	}
	switch {
	case s.Name == "" || s.Data == "":
		return nil, fmt.Errorf("%s and %s are needed", keyName, keyData)
	case s.Peers[s.Name] == "":
		return nil, fmt.Errorf("%s doesn't list this member, %s", keyCluster, s.Name)
	case len(s.Peers) > Maximum:
		return nil, fmt.Errorf("%s lists %d members: without volumes, a cluster has at most %d", keyCluster, len(s.Peers), Maximum)
	}
	return s, nil
}

// write writes etcd's configuration file. peers are the present members of the cluster.
func (s *Settings) write(path, state, token string, peers map[string]string) error {
	var members []string
	for _, name := range sorted(peers) {
		members = append(members, name+"="+peers[name])
	}
	s.all[keyCluster], s.all[keyState], s.all[keyToken] = strings.Join(members, ","), state, token
	text, err := yaml.Marshal(s.all)
	if err != nil {
		return fmt.Errorf("writing etcd's settings: %w", err)
	}
	return os.WriteFile(path, text, 0o600)
}

// hasData reports whether etcd has run on this disk. etcd writes its log before it votes.
func (s *Settings) hasData() bool {
	logs, err := filepath.Glob(filepath.Join(s.Data, "member", "wal", "*.wal"))
	return err == nil && len(logs) > 0
}

// disk returns the random name of this disk. It is stored beside etcd's data, so that both are
// lost together.
func (s *Settings) disk(random func() string) (string, error) {
	path := filepath.Join(s.Data, "member", "disk")
	name, err := os.ReadFile(path)
	if err == nil && len(name) > 0 {
		return string(name), nil
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return "", err
	}
	made := random()
	return made, os.WriteFile(path, []byte(made), 0o600)
}

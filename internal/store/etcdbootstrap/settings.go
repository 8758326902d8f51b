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
	configKeyName                = "name"
	configKeyDataDir             = "data-dir"
	configKeyInitialCluster      = "initial-cluster"
	configKeyInitialClusterState = "initial-cluster-state"
	configKeyInitialClusterToken = "initial-cluster-token"
)

// Settings is the configuration of one etcd member.
type Settings struct {
	// Name of the member and of its pod.
	Name string
	// DataDir is the directory for etcd's data.
	DataDir string
	// PeerURLs are the URLs at which the members reach each other, by name.
	PeerURLs map[string]string
	// CertFile, KeyFile and CAFile are the TLS files for connections between etcd and its clients. They are
	// empty if TLS is off.
	CertFile, KeyFile, CAFile string

	rawConfig map[string]any
}

// ParseSettings parses etcd's configuration file. Its initial-cluster must list all members.
func ParseSettings(text string) (*Settings, error) {
	s := &Settings{PeerURLs: map[string]string{}}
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
	if err := yaml.Unmarshal([]byte(text), &s.rawConfig); err != nil {
		return nil, err
	}
	if err := yaml.Unmarshal([]byte(text), &known); err != nil {
		return nil, err
	}
	s.Name, s.DataDir = known.Name, known.Data
	s.CertFile, s.KeyFile, s.CAFile = known.Security.Cert, known.Security.Key, known.Security.CA
	for member := range strings.SplitSeq(known.Cluster, ",") {
		name, url, ok := strings.Cut(strings.TrimSpace(member), "=")
		if !ok || name == "" || url == "" {
			return nil, fmt.Errorf("%s has %q: write NAME=URL for each member, separated by commas", configKeyInitialCluster, member)
		}
		s.PeerURLs[name] = url
	}
	switch {
	case s.Name == "" || s.DataDir == "":
		return nil, fmt.Errorf("%s and %s are needed", configKeyName, configKeyDataDir)
	case s.PeerURLs[s.Name] == "":
		return nil, fmt.Errorf("%s doesn't list this member, %s", configKeyInitialCluster, s.Name)
	case len(s.PeerURLs) > MaxMembers:
		return nil, fmt.Errorf("%s lists %d members: without volumes, a cluster has at most %d", configKeyInitialCluster, len(s.PeerURLs), MaxMembers)
	}
	return s, nil
}

// writeConfigFile writes etcd's configuration file. peers are the present members of the cluster.
func (s *Settings) writeConfigFile(path, state, token string, peers map[string]string) error {
	var members []string
	for _, name := range sortedKeys(peers) {
		members = append(members, name+"="+peers[name])
	}
	s.rawConfig[configKeyInitialCluster], s.rawConfig[configKeyInitialClusterState], s.rawConfig[configKeyInitialClusterToken] = strings.Join(members, ","), state, token
	text, err := yaml.Marshal(s.rawConfig)
	if err != nil {
		return fmt.Errorf("writing etcd's settings: %w", err)
	}
	return os.WriteFile(path, text, 0o600)
}

// hasData reports whether etcd has run on this disk. etcd writes its log before it votes.
func (s *Settings) hasData() bool {
	logs, err := filepath.Glob(filepath.Join(s.DataDir, "member", "wal", "*.wal"))
	return err == nil && len(logs) > 0
}

// ensureDiskID returns the random name of this disk, and creates it on the first call. The name is stored
// beside etcd's data, so that both are lost together.
func (s *Settings) ensureDiskID(random func() string) (string, error) {
	path := filepath.Join(s.DataDir, "member", "disk")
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
	id := random()
	return id, os.WriteFile(path, []byte(id), 0o600)
}

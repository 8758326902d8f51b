package controlplane

import (
	"fmt"
	"os"
	"path/filepath"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

// WriteKubeconfig writes a kubeconfig for a user, who logs in with a certificate, and returns its
// path. It replaces an earlier one for the same user.
func (cp *ControlPlane) WriteKubeconfig(user string, groups ...string) (string, error) {
	cert, key, err := cp.pki.issueClientCert(user, groups)
	if err != nil {
		return "", err
	}
	config := clientcmdapi.NewConfig()
	config.Clusters["rollcall"] = &clientcmdapi.Cluster{Server: cp.apiServerURL, CertificateAuthorityData: cp.pki.caPEM}
	config.AuthInfos[user] = &clientcmdapi.AuthInfo{ClientCertificateData: cert, ClientKeyData: key}
	config.Contexts["rollcall"] = &clientcmdapi.Context{Cluster: "rollcall", AuthInfo: user}
	config.CurrentContext = "rollcall"

	dir := filepath.Join(cp.Dir(), "kubeconfigs")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", fmt.Errorf("writing the kubeconfig of %s: %w", user, err)
	}
	// Names of service accounts contain colons, which separate paths in KUBECONFIG.
	path := filepath.Join(dir, sanitizeFileName(user))
	if err := clientcmd.WriteToFile(*config, path); err != nil {
		return "", fmt.Errorf("writing the kubeconfig of %s: %w", user, err)
	}
	return path, nil
}

func sanitizeFileName(user string) string {
	name := []rune(user)
	for i, r := range name {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '.' && i > 0:
		default:
			name[i] = '_'
		}
	}
	return string(name)
}

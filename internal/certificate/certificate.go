// Package certificate reads TLS certificates from files, and reads them again when the files
// change. So a renewed certificate needs no restart. The package also creates the certificates of an installation, and
// limits TLS handshakes.
package certificate

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"
)

// reloadCheckInterval is the shortest time between two checks whether the files have changed.
const reloadCheckInterval = time.Second

// Config names the certificate files. Logger is required.
type Config struct {
	// CertFile and KeyFile are PEM files with this process's certificate and its key. Set both or neither.
	CertFile, KeyFile string
	// CAFile is a PEM file with the CAs that sign the peer's certificates. If it is empty, clients trust the
	// system's CAs, and servers accept no client certificates.
	CAFile string
	Logger *slog.Logger
	// Now replaces the clock in tests. It defaults to time.Now.
	Now func() time.Time
}

// Reloader holds the content of certificate files, and reloads them when they change. It is safe for
// concurrent use.
type Reloader struct {
	cfg Config

	mu          sync.Mutex
	lastCheckAt time.Time
	fileInfos   [3]os.FileInfo // CertFile, KeyFile and CAFile as of the last load
	keyPair     *tls.Certificate
	caPool      *x509.CertPool // nil if CAFile is empty
}

// NewReloader loads the files that cfg names.
func NewReloader(cfg Config) (*Reloader, error) {
	if (cfg.CertFile == "") != (cfg.KeyFile == "") {
		return nil, errors.New("set both a certificate and its key, or none of them")
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	f := &Reloader{cfg: cfg, lastCheckAt: cfg.Now()}
	infos, err := f.statFiles()
	if err != nil {
		return nil, err
	}
	return f, f.loadFiles(infos)
}

// currentCerts returns this process's certificate and the pool of CAs, reloaded if the files have changed.
func (f *Reloader) currentCerts() (*tls.Certificate, *x509.CertPool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reloadIfChanged()
	return f.keyPair, f.caPool
}

// ClientConfig returns the TLS settings for a client's next connection. The server's certificate must be
// valid for serverName or, if that is empty, for the host of the address.
func (f *Reloader) ClientConfig(serverName string) *tls.Config {
	pair, authorities := f.currentCerts()
	c := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: authorities, ServerName: serverName}
	if pair != nil {
		c.Certificates = []tls.Certificate{*pair}
	}
	return c
}

// reloadIfChanged reads the files again if they have changed. If it can't, the old certificates stay in
// use. The caller holds mu.
func (f *Reloader) reloadIfChanged() {
	now := f.cfg.Now()
	if now.Sub(f.lastCheckAt) < reloadCheckInterval {
		return
	}
	f.lastCheckAt = now
	infos, err := f.statFiles()
	if err == nil {
		same := true
		for i := range infos {
			same = same && isFileUnchanged(infos[i], f.fileInfos[i])
		}
		if same {
			return
		}
		err = f.loadFiles(infos)
	}
	if err != nil {
		f.cfg.Logger.Warn("Could not read the changed certificates; still using the old ones", "error", err)
		return
	}
	f.cfg.Logger.Info("Now using the changed certificates", "cert", f.cfg.CertFile, "ca", f.cfg.CAFile)
}

func isFileUnchanged(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

func (f *Reloader) statFiles() (infos [3]os.FileInfo, err error) {
	for i, path := range []string{f.cfg.CertFile, f.cfg.KeyFile, f.cfg.CAFile} {
		if path == "" {
			continue
		}
		if infos[i], err = os.Stat(path); err != nil {
			return infos, err
		}
	}
	return infos, nil
}

func (f *Reloader) loadFiles(infos [3]os.FileInfo) error {
	var pair *tls.Certificate
	var pool *x509.CertPool
	if f.cfg.CertFile != "" {
		cert, err := readPEM(f.cfg.CertFile)
		if err != nil {
			return err
		}
		key, err := readPEM(f.cfg.KeyFile)
		if err != nil {
			return err
		}
		p, err := tls.X509KeyPair(cert, key)
		if err != nil {
			return fmt.Errorf("%s and %s: %w", f.cfg.CertFile, f.cfg.KeyFile, err)
		}
		pair = &p
	}
	if f.cfg.CAFile != "" {
		pem, err := readPEM(f.cfg.CAFile)
		if err != nil {
			return err
		}
		pool = x509.NewCertPool()
		if !pool.AppendCertsFromPEM(pem) {
			return fmt.Errorf("%s contains no certificate", f.cfg.CAFile)
		}
	}
	f.fileInfos, f.keyPair, f.caPool = infos, pair, pool
	return nil
}

// readPEM rejects a byte-order mark, because encoding/pem would silently skip the block that follows it. It also
// rejects the zero bytes of UTF-16.
func readPEM(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if bytes.ContainsAny(text, "\ufeff\x00") {
		return nil, fmt.Errorf("%s must be UTF-8 without a byte-order mark", path)
	}
	return text, err
}

// ClientConfigForAddress returns the TLS settings for connecting to address. If config has no ServerName, the
// server's certificate must be valid for the host in address.
func ClientConfigForAddress(config *tls.Config, address string) (*tls.Config, error) {
	if config.ServerName != "" {
		return config, nil
	}
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("address %q: %w", address, err)
	}
	config = config.Clone()
	config.ServerName = host
	return config, nil
}

// Package certificate reads TLS certificates from files, and reads them again when the files
// change. So a renewed certificate needs no restart.
package certificate

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/plaintext"
)

// checkEvery is the shortest time between two checks whether the files have changed.
const checkEvery = time.Second

// Config names the files. Logger is required.
type Config struct {
	// Cert and Key are PEM files with our own certificate and its key. Set both or none.
	Cert, Key string
	// CA is a PEM file with the authorities that sign the other side's certificates. Empty: clients
	// use the system's authorities, and servers accept no client certificates.
	CA     string
	Logger *slog.Logger
	// Now is a clock for tests. nil: time.Now.
	Now func() time.Time
}

// Files holds the current content of certificate files. It is safe for concurrent use.
type Files struct {
	cfg Config

	mu      sync.Mutex
	checked time.Time
	seen    [3]os.FileInfo // Cert, Key and CA when they were last read
	pair    *tls.Certificate
	pool    *x509.CertPool // nil: there is no CA file
}

// New reads the files.
func New(cfg Config) (*Files, error) {
	if (cfg.Cert == "") != (cfg.Key == "") {
		return nil, errors.New("set both a certificate and its key, or none of them")
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	f := &Files{cfg: cfg, checked: cfg.Now()}
	seen, err := f.stat()
	if err != nil {
		return nil, err
	}
	return f, f.read(seen)
}

// current returns our certificate and the authorities, after it has looked for changes.
func (f *Files) current() (*tls.Certificate, *x509.CertPool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refresh()
	return f.pair, f.pool
}

// Client returns the TLS settings for a client's next connection. The server's certificate must
// contain name. If name is empty, it must contain the host of the address.
func (f *Files) Client(name string) *tls.Config {
	pair, authorities := f.current()
	c := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: authorities, ServerName: name}
	if pair != nil {
		c.Certificates = []tls.Certificate{*pair}
	}
	return c
}

// refresh reads the files again if they have changed. If it can't, the old certificates stay in
// use. The caller holds mu.
func (f *Files) refresh() {
	now := f.cfg.Now()
	if now.Sub(f.checked) < checkEvery {
		return
	}
	f.checked = now
	seen, err := f.stat()
	if err == nil {
		same := true
		for i := range seen {
			same = same && unchanged(seen[i], f.seen[i])
		}
		if same {
			return
		}
		err = f.read(seen)
	}
	if err != nil {
		f.cfg.Logger.Warn("Could not read the changed certificates; still using the old ones", "error", err)
		return
	}
	f.cfg.Logger.Info("Now using the changed certificates", "cert", f.cfg.Cert, "ca", f.cfg.CA)
}

func unchanged(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

func (f *Files) stat() (seen [3]os.FileInfo, err error) {
	for i, path := range []string{f.cfg.Cert, f.cfg.Key, f.cfg.CA} {
		if path == "" {
			continue
		}
		if seen[i], err = os.Stat(path); err != nil {
			return seen, err
		}
	}
	return seen, nil
}

func (f *Files) read(seen [3]os.FileInfo) error {
	var pair *tls.Certificate
	var pool *x509.CertPool
	if f.cfg.Cert != "" {
		cert, err := plaintext.ReadFile(f.cfg.Cert)
		if err != nil {
			return err
		}
		key, err := plaintext.ReadFile(f.cfg.Key)
		if err != nil {
			return err
		}
		p, err := tls.X509KeyPair(cert, key)
		if err != nil {
			return fmt.Errorf("%s and %s: %w", f.cfg.Cert, f.cfg.Key, err)
		}
		pair = &p
	}
	if f.cfg.CA != "" {
		pem, err := plaintext.ReadFile(f.cfg.CA)
		if err != nil {
			return err
		}
		pool = x509.NewCertPool()
		if !pool.AppendCertsFromPEM(pem) {
			return fmt.Errorf("%s contains no certificate", f.cfg.CA)
		}
	}
	f.seen, f.pair, f.pool = seen, pair, pool
	return nil
}

// ForAddress completes a client's TLS settings for one address. If they name no server, the
// certificate must have the host of the address.
func ForAddress(config *tls.Config, address string) (*tls.Config, error) {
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

// Package pki creates the certificates that the parts of an installation use among themselves: an
// authority, and certificates that it signs. It decides when they must be renewed. It stores
// nothing.
package pki

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/plaintext"
)

// Lifetimes of certificates. They are renewed in the last third of their lifetime. That leaves
// a month to load a new certificate, and three years for a new authority.
const (
	AuthorityLife = 10 * 365 * 24 * time.Hour
	LeafLife      = 90 * 24 * time.Hour
)

// backdate allows for clocks that are behind.
const backdate = 5 * time.Minute

// Pair is a certificate and its key, both in PEM.
type Pair struct{ Cert, Key []byte }

// Authority signs certificates.
type Authority struct {
	Pair
	cert *x509.Certificate
	key  crypto.Signer
}

// Algorithm of an authority's key, and of the keys of the certificates that it signs.
type Algorithm int

// Use RSA only for clients that don't support ECDSA.
const (
	ECDSA Algorithm = iota
	RSA
)

// rsaBits is the shortest length that clients accept.
const rsaBits = 2048

func (a Algorithm) newKey() (crypto.Signer, error) {
	if a == RSA {
		return rsa.GenerateKey(rand.Reader, rsaBits)
	}
	return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
}

func algorithmOf(key crypto.Signer) Algorithm {
	if _, ok := key.(*rsa.PrivateKey); ok {
		return RSA
	}
	return ECDSA
}

// NewAuthority creates an authority.
func NewAuthority(name string, algorithm Algorithm, now time.Time) (*Authority, error) {
	key, err := algorithm.newKey()
	if err != nil {
		return nil, fmt.Errorf("creating the key of %s: %w", name, err)
	}
	return selfSign(name, key, now)
}

// ParseAuthority reads an authority that NewAuthority created.
func ParseAuthority(p Pair) (*Authority, error) {
	cert, key, err := p.parse()
	if err != nil {
		return nil, err
	}
	if !cert.IsCA {
		return nil, errors.New("the certificate can't sign others")
	}
	return &Authority{Pair: p, cert: cert, key: key}, nil
}

// Renewed returns the authority with a new certificate if the old one is in its last third, and
// otherwise unchanged. Name and key stay the same. So old certificates are valid under the new
// authority and new ones under the old authority, and the parts can switch at different times.
func (a *Authority) Renewed(now time.Time) (*Authority, error) {
	if !due(a.cert, now) {
		return a, nil
	}
	return selfSign(a.cert.Subject.CommonName, a.key, now)
}

// Leaf describes a certificate that an authority signs.
type Leaf struct {
	// Name is the common name.
	Name string
	// Names are the DNS names and IP addresses.
	Names []string
}

// Leaf returns p if it is a valid certificate for leaf, signed by a, and not in its last third.
// Otherwise it creates a new one.
func (a *Authority) Leaf(p Pair, leaf Leaf, now time.Time) (Pair, error) {
	if cert, _, err := p.parse(); err == nil && a.signed(cert) && leaf.matches(cert) && !due(cert, now) {
		return p, nil
	}
	algorithm := algorithmOf(a.key)
	key, err := algorithm.newKey()
	if err != nil {
		return Pair{}, fmt.Errorf("creating the key of %s: %w", leaf.Name, err)
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: leaf.Name},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(LeafLife),
		KeyUsage:              algorithm.usage(),
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	template.DNSNames, template.IPAddresses = leaf.split()
	if p, err = sign(template, a.cert, key, a.key); err != nil {
		return Pair{}, fmt.Errorf("signing %s: %w", leaf.Name, err)
	}
	return p, nil
}

// usage returns what the key of a certificate may do. For RSA key exchange, it must encrypt.
func (a Algorithm) usage() x509.KeyUsage {
	if a == RSA {
		return x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment
	}
	return x509.KeyUsageDigitalSignature
}

func (a *Authority) signed(cert *x509.Certificate) bool {
	return bytes.Equal(cert.RawIssuer, a.cert.RawSubject) && cert.CheckSignatureFrom(a.cert) == nil
}

// split separates DNS names and IP addresses.
func (l Leaf) split() (names []string, addresses []net.IP) {
	for _, n := range l.Names {
		if ip := net.ParseIP(n); ip != nil {
			addresses = append(addresses, ip)
		} else {
			names = append(names, n)
		}
	}
	return names, addresses
}

func (l Leaf) matches(cert *x509.Certificate) bool {
	names, addresses := l.split()
	return cert.Subject.CommonName == l.Name && slices.Equal(cert.DNSNames, names) &&
		slices.EqualFunc(cert.IPAddresses, addresses, net.IP.Equal)
}

func selfSign(name string, key crypto.Signer, now time.Time) (*Authority, error) {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(AuthorityLife),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	p, err := sign(template, template, key, key)
	if err != nil {
		return nil, fmt.Errorf("signing %s: %w", name, err)
	}
	return ParseAuthority(p)
}

func sign(template, parent *x509.Certificate, key, parentKey crypto.Signer) (Pair, error) {
	var err error
	if template.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)); err != nil {
		return Pair{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), parentKey)
	if err != nil {
		return Pair{}, err
	}
	rawKey, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Pair{}, err
	}
	return Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: rawKey}),
	}, nil
}

// due reports whether a certificate is in the last third of its lifetime, or not valid yet.
func due(cert *x509.Certificate, now time.Time) bool {
	return now.Before(cert.NotBefore) || now.After(cert.NotAfter.Add(-cert.NotAfter.Sub(cert.NotBefore)/3))
}

func (p Pair) parse() (*x509.Certificate, crypto.Signer, error) {
	cert, err := plaintext.Decode(p.Cert)
	if err != nil {
		return nil, nil, fmt.Errorf("the certificate: %w", err)
	}
	private, err := plaintext.Decode(p.Key)
	if err != nil {
		return nil, nil, fmt.Errorf("the key: %w", err)
	}
	pair, err := tls.X509KeyPair(cert, private)
	if err != nil {
		return nil, nil, err
	}
	switch key := pair.PrivateKey.(type) {
	case *ecdsa.PrivateKey:
		return pair.Leaf, key, nil
	case *rsa.PrivateKey:
		return pair.Leaf, key, nil
	}
	return nil, nil, errors.New("the key is neither ECDSA nor RSA")
}

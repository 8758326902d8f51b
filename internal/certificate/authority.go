package certificate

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
)

// This file creates the certificates that the components of an installation use among themselves: a
// certificate authority (CA), and the certificates that it signs. It decides when they must be renewed. It
// stores nothing.

// Lifetimes of certificates. They are renewed in the last third of their lifetime. That leaves
// a month to load a new certificate, and three years for a new authority.
const (
	CAValidity   = 10 * 365 * 24 * time.Hour
	LeafValidity = 90 * 24 * time.Hour
)

// clockSkewAllowance is how far new certificates are backdated, for clocks that are behind.
const clockSkewAllowance = 5 * time.Minute

// KeyPair is a certificate and its key, both in PEM.
type KeyPair struct{ Cert, Key []byte }

// Authority signs certificates.
type Authority struct {
	KeyPair
	cert *x509.Certificate
	key  crypto.Signer
}

// KeyAlgorithm is the algorithm of a CA's key, and of the keys of the certificates that the CA signs.
type KeyAlgorithm int

// Use RSA only for clients that don't support ECDSA.
const (
	ECDSA KeyAlgorithm = iota
	RSA
)

// rsaKeyBits is the size of generated RSA keys. Clients reject smaller keys.
const rsaKeyBits = 2048

func (a KeyAlgorithm) newKey() (crypto.Signer, error) {
	if a == RSA {
		return rsa.GenerateKey(rand.Reader, rsaKeyBits)
	}
	return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
}

func algorithmOf(key crypto.Signer) KeyAlgorithm {
	if _, ok := key.(*rsa.PrivateKey); ok {
		return RSA
	}
	return ECDSA
}

// NewAuthority creates an authority.
func NewAuthority(name string, algorithm KeyAlgorithm, now time.Time) (*Authority, error) {
	key, err := algorithm.newKey()
	if err != nil {
		return nil, fmt.Errorf("creating the key of %s: %w", name, err)
	}
	return selfSign(name, key, now)
}

// ParseAuthority reads an authority that NewAuthority created.
func ParseAuthority(p KeyPair) (*Authority, error) {
	cert, key, err := p.parse()
	if err != nil {
		return nil, err
	}
	if !cert.IsCA {
		return nil, errors.New("the certificate can't sign others")
	}
	return &Authority{KeyPair: p, cert: cert, key: key}, nil
}

// RenewIfNeeded returns the authority with a new certificate if the old one is in the last third of its
// lifetime, and otherwise unchanged. Name and key stay the same. So old certificates are valid under the new
// authority and new ones under the old authority, and the components can switch at different times.
func (a *Authority) RenewIfNeeded(now time.Time) (*Authority, error) {
	if !needsRenewal(a.cert, now) {
		return a, nil
	}
	return selfSign(a.cert.Subject.CommonName, a.key, now)
}

// LeafSpec describes a certificate that an authority signs.
type LeafSpec struct {
	CommonName string
	// AltNames are the subject alternative names: DNS names and IP addresses.
	AltNames []string
}

// EnsureLeaf returns p if it matches leaf, is signed by a, and isn't in the last third of its lifetime.
// Otherwise it issues a new certificate.
func (a *Authority) EnsureLeaf(p KeyPair, leaf LeafSpec, now time.Time) (KeyPair, error) {
	if cert, _, err := p.parse(); err == nil && a.hasSigned(cert) && leaf.matches(cert) && !needsRenewal(cert, now) {
		return p, nil
	}
	algorithm := algorithmOf(a.key)
	key, err := algorithm.newKey()
	if err != nil {
		return KeyPair{}, fmt.Errorf("creating the key of %s: %w", leaf.CommonName, err)
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: leaf.CommonName},
		NotBefore: now.Add(-clockSkewAllowance), NotAfter: now.Add(LeafValidity),
		KeyUsage:              algorithm.keyUsage(),
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	template.DNSNames, template.IPAddresses = leaf.splitAltNames()
	if p, err = signCertificate(template, a.cert, key, a.key); err != nil {
		return KeyPair{}, fmt.Errorf("signing %s: %w", leaf.CommonName, err)
	}
	return p, nil
}

// keyUsage returns the X.509 key usage of a leaf certificate. RSA keys also need key encipherment, for RSA
// key exchange.
func (a KeyAlgorithm) keyUsage() x509.KeyUsage {
	if a == RSA {
		return x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment
	}
	return x509.KeyUsageDigitalSignature
}

func (a *Authority) hasSigned(cert *x509.Certificate) bool {
	return bytes.Equal(cert.RawIssuer, a.cert.RawSubject) && cert.CheckSignatureFrom(a.cert) == nil
}

// splitAltNames separates DNS names and IP addresses.
func (l LeafSpec) splitAltNames() (names []string, addresses []net.IP) {
	for _, n := range l.AltNames {
		if ip := net.ParseIP(n); ip != nil {
			addresses = append(addresses, ip)
		} else {
			names = append(names, n)
		}
	}
	return names, addresses
}

func (l LeafSpec) matches(cert *x509.Certificate) bool {
	names, addresses := l.splitAltNames()
	return cert.Subject.CommonName == l.CommonName && slices.Equal(cert.DNSNames, names) &&
		slices.EqualFunc(cert.IPAddresses, addresses, net.IP.Equal)
}

func selfSign(name string, key crypto.Signer, now time.Time) (*Authority, error) {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: now.Add(-clockSkewAllowance), NotAfter: now.Add(CAValidity),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	p, err := signCertificate(template, template, key, key)
	if err != nil {
		return nil, fmt.Errorf("signing %s: %w", name, err)
	}
	return ParseAuthority(p)
}

func signCertificate(template, parent *x509.Certificate, key, parentKey crypto.Signer) (KeyPair, error) {
	var err error
	if template.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)); err != nil {
		return KeyPair{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), parentKey)
	if err != nil {
		return KeyPair{}, err
	}
	rawKey, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return KeyPair{}, err
	}
	return KeyPair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: rawKey}),
	}, nil
}

// needsRenewal reports whether a certificate is in the last third of its lifetime, or not valid yet.
func needsRenewal(cert *x509.Certificate, now time.Time) bool {
	return now.Before(cert.NotBefore) || now.After(cert.NotAfter.Add(-cert.NotAfter.Sub(cert.NotBefore)/3))
}

func (p KeyPair) parse() (*x509.Certificate, crypto.Signer, error) {
	pair, err := tls.X509KeyPair(p.Cert, p.Key)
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

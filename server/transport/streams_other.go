//go:build !linux

package transport

func (*Listeners) listenPlain(at *tcpListener) (listenerTransport, error) {
	return tcpStreamTransport{at}, nil
}

func (l *Listeners) listenTLS(at *tcpListener) (listenerTransport, error) {
	return &tlsStreamTransport{at, l.tlsConfigFor()}, nil
}

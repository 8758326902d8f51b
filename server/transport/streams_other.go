//go:build !linux

package transport

func (*Listeners) listenPlain(listener *tcpListener) (listenerTransport, error) {
	return tcpStreamTransport{listener}, nil
}

func (l *Listeners) listenTLS(listener *tcpListener) (listenerTransport, error) {
	return &tlsStreamTransport{listener, l.tlsConfigFor()}, nil
}

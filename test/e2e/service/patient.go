package service

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"
)

// backAfter is how long a client waits before it tries to connect again.
const backAfter = time.Second

// PatientConfig configures MQTT clients that only subscribe and wait. If their server hangs, they notice it
// only after their keepalive. They use the Eclipse Paho libraries, half of them with MQTT 5 and half with
// 3.1.1.
type PatientConfig struct {
	// Address is the host:port of the heartbeat servers.
	Address string
	// Name is the prefix of all client IDs. User is the clients' Presence, "namespace/name".
	Name, User string
	// Authority is a PEM file with the CA of the servers' certificates. Token is a file with the clients'
	// token.
	Authority, Token string
	// Count is the number of clients. PerSecond of them start each second.
	Count, PerSecond int
	// KeepAlive is the keepalive of the clients in seconds.
	KeepAlive int
}

// Wait runs the clients until ctx ends. They reconnect when they lose their connection.
func Wait(ctx context.Context, c PatientConfig) error {
	if c.Count <= 0 || c.PerSecond <= 0 || c.KeepAlive <= 0 {
		return fmt.Errorf("count is %d, perSecond %d and keepAlive %d: all must be above 0", c.Count, c.PerSecond, c.KeepAlive)
	}
	authority, err := os.ReadFile(c.Authority)
	if err != nil {
		return err
	}
	token, err := os.ReadFile(c.Token)
	if err != nil {
		return err
	}
	secure := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	if !secure.RootCAs.AppendCertsFromPEM(authority) {
		return fmt.Errorf("%s contains no certificate", c.Authority)
	}
	come := time.NewTicker(time.Second / time.Duration(c.PerSecond))
	defer come.Stop()
	for i := range c.Count {
		select {
		case <-ctx.Done():
			return nil
		case <-come.C:
		}
		id := fmt.Sprintf("%s-%d", c.Name, i)
		join := c.mqtt5
		if i%2 == 1 {
			join = c.mqtt3
		}
		if err := join(ctx, id, strings.TrimSpace(string(token)), secure); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}

func (c *PatientConfig) topic(id string) string { return "$rollcall/presence/" + c.User + "/" + id }

func (c *PatientConfig) mqtt5(ctx context.Context, id, token string, secure *tls.Config) error {
	_, err := autopaho.NewConnection(ctx, autopaho.ClientConfig{
		ServerUrls: []*url.URL{{Scheme: "tls", Host: c.Address}}, TlsCfg: secure,
		KeepAlive: uint16(c.KeepAlive), ReconnectBackoff: autopaho.NewConstantBackoff(backAfter),
		ConnectUsername: c.User, ConnectPassword: []byte(token),
		// Paho allocates a queue of this length for each connection. The default takes 512 KiB, and with
		// hundreds of clients in one process, its garbage collection takes as long as their handshakes.
		ConnectPacketBuilder: func(connect *paho.Connect, _ *url.URL) (*paho.Connect, error) {
			connect.Properties = &paho.ConnectProperties{ReceiveMaximum: new(uint16(16)), RequestProblemInfo: true}
			return connect, nil
		},
		OnConnectionUp: func(m *autopaho.ConnectionManager, _ *paho.Connack) {
			_, err := m.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: c.topic(id)}}})
			complain(id, err)
		},
		OnConnectError: func(err error) { complain(id, err) },
		ClientConfig:   paho.ClientConfig{ClientID: id, OnClientError: func(err error) { complain(id, err) }},
	})
	return err
}

func (c *PatientConfig) mqtt3(_ context.Context, id, token string, secure *tls.Config) error {
	mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tls://" + c.Address).SetTLSConfig(secure).
		SetClientID(id).SetUsername(c.User).SetPassword(token).SetKeepAlive(time.Duration(c.KeepAlive) * time.Second).
		SetConnectRetry(true).SetConnectRetryInterval(backAfter).SetMaxReconnectInterval(backAfter).
		SetConnectionLostHandler(func(_ mqtt.Client, err error) { complain(id, err) }).
		SetOnConnectHandler(func(m mqtt.Client) {
			subscribed := m.Subscribe(c.topic(id), 0, nil)
			subscribed.Wait()
			complain(id, subscribed.Error())
		})).Connect()
	return nil
}

// complain writes an error with the time and the client ID to the pod's log.
func complain(id string, err error) {
	if err != nil {
		fmt.Println(time.Now().UTC().Format(time.StampMilli), id, err)
	}
}

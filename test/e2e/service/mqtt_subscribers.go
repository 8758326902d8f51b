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

// reconnectDelay is how long a client waits before it tries to connect again.
const reconnectDelay = time.Second

// SubscriberConfig configures MQTT clients that only subscribe and wait. If their server hangs, they notice it
// only after their keepalive. They use the Eclipse Paho libraries, half of them with MQTT 5 and half with
// 3.1.1.
type SubscriberConfig struct {
	// Address is the host:port of the heartbeat servers.
	Address string
	// ClientIDPrefix is the prefix of all client IDs. User is the clients' Presence, "namespace/name".
	ClientIDPrefix, User string
	// CAFile is a PEM file with the CA of the servers' certificates. TokenFile is a file with the clients'
	// token.
	CAFile, TokenFile string
	// Count is the number of clients. StartsPerSecond is how many of them start each second.
	Count, StartsPerSecond int
	// KeepAliveSeconds is the keepalive of the clients in seconds.
	KeepAliveSeconds int
}

// RunSubscribers runs the clients until ctx ends. They reconnect when they lose their connection.
func RunSubscribers(ctx context.Context, c SubscriberConfig) error {
	if c.Count <= 0 || c.StartsPerSecond <= 0 || c.KeepAliveSeconds <= 0 {
		return fmt.Errorf("count is %d, perSecond %d and keepAlive %d: all must be above 0", c.Count, c.StartsPerSecond, c.KeepAliveSeconds)
	}
	caPEM, err := os.ReadFile(c.CAFile)
	if err != nil {
		return err
	}
	token, err := os.ReadFile(c.TokenFile)
	if err != nil {
		return err
	}
	tlsConfig := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	if !tlsConfig.RootCAs.AppendCertsFromPEM(caPEM) {
		return fmt.Errorf("%s contains no certificate", c.CAFile)
	}
	startTicker := time.NewTicker(time.Second / time.Duration(c.StartsPerSecond))
	defer startTicker.Stop()
	for i := range c.Count {
		select {
		case <-ctx.Done():
			return nil
		case <-startTicker.C:
		}
		id := fmt.Sprintf("%s-%d", c.ClientIDPrefix, i)
		connect := c.connectMQTT5
		if i%2 == 1 {
			connect = c.connectMQTT3
		}
		if err := connect(ctx, id, strings.TrimSpace(string(token)), tlsConfig); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}

func (c *SubscriberConfig) topic(id string) string { return "$rollcall/presence/" + c.User + "/" + id }

func (c *SubscriberConfig) connectMQTT5(ctx context.Context, id, token string, tlsConfig *tls.Config) error {
	_, err := autopaho.NewConnection(ctx, autopaho.ClientConfig{
		ServerUrls: []*url.URL{{Scheme: "tls", Host: c.Address}}, TlsCfg: tlsConfig,
		KeepAlive: uint16(c.KeepAliveSeconds), ReconnectBackoff: autopaho.NewConstantBackoff(reconnectDelay),
		ConnectUsername: c.User, ConnectPassword: []byte(token),
		// Paho allocates a queue of this length for each connection. The default takes 512 KiB, and with
		// hundreds of clients in one process, its garbage collection takes as long as their handshakes.
		ConnectPacketBuilder: func(connect *paho.Connect, _ *url.URL) (*paho.Connect, error) {
			connect.Properties = &paho.ConnectProperties{ReceiveMaximum: new(uint16(16)), RequestProblemInfo: true}
			return connect, nil
		},
		OnConnectionUp: func(m *autopaho.ConnectionManager, _ *paho.Connack) {
			_, err := m.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: c.topic(id)}}})
			logError(id, err)
		},
		OnConnectError: func(err error) { logError(id, err) },
		ClientID:       id, OnClientError: func(err error) { logError(id, err) },
	})
	return err
}

func (c *SubscriberConfig) connectMQTT3(_ context.Context, id, token string, tlsConfig *tls.Config) error {
	mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tls://" + c.Address).SetTLSConfig(tlsConfig).
		SetClientID(id).SetUsername(c.User).SetPassword(token).SetKeepAlive(time.Duration(c.KeepAliveSeconds) * time.Second).
		SetConnectRetry(true).SetConnectRetryInterval(reconnectDelay).SetMaxReconnectInterval(reconnectDelay).
		SetConnectionLostHandler(func(_ mqtt.Client, err error) { logError(id, err) }).
		SetOnConnectHandler(func(m mqtt.Client) {
			subscribed := m.Subscribe(c.topic(id), 0, nil)
			subscribed.Wait()
			logError(id, subscribed.Error())
		})).Connect()
	return nil
}

// logError writes an error with the time and the client ID to the pod's log.
func logError(id string, err error) {
	if err != nil {
		fmt.Println(time.Now().UTC().Format(time.StampMilli), id, err)
	}
}

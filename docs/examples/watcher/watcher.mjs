// Keeps a pod online, and prints the clients that are online, at first and after each change.
// It needs MQTT.js 5. docs/mqtt-clients.md shows the permissions and the volumes of its pod.
import { readFileSync } from 'node:fs'
import mqtt from 'mqtt'

const token = () => readFileSync('/var/run/rollcall/token', 'utf8').trim()
const client = mqtt.connect('mqtts://rollcall.rollcall-system:8883', {
  ca: readFileSync('/var/run/rollcall/ca.crt'),
  protocolVersion: 5, clientId: process.env.HOSTNAME, username: 'im/workers',
  password: token(), keepalive: 10, connectTimeout: 10_000,
  reconnectOnConnackError: true, resubscribe: false,
})
let online = new Set(), listed = new Set()
client.on('reconnect', () => { client.options.password = token() })
client.on('connect', () => {
  listed.clear()
  client.subscribe('$rollcall/presence/im/workers/+', { qos: 1 }, (err) => {
    if (err?.code >= 128) throw err // refused
  })
})
client.on('message', (topic, payload, { retain }) => {
  const name = topic.split('/').at(-1), { state } = JSON.parse(payload)
  if (state === 'current') [online, listed] = [listed, new Set()] // all others are offline
  else if (retain) return listed.add(name) // a part of the list
  else if (state === 'online') online.add(name)
  else online.delete(name)
  console.log('online:', [...online].sort().join(' '))
})
client.on('error', (err) => console.log('refused:', err.message))

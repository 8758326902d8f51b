// Shows which friends are online. docs/browsers.md explains it.
import mqtt, { type MqttClient } from 'mqtt'

type User = { id: string; name: string }
type Session = { user: User; friends: User[]; token: string }

const tab = crypto.randomUUID()
let client: MqttClient | undefined

// A client ID and a topic each escape some characters, so that any user ID works.
const percentEncode = (character: string) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`
const nameOf = (user: User) => user.id.replace(/[%/:]/g, percentEncode)
const topicOf = (user: User) => `$rollcall/users/chat/web/${encodeURIComponent(nameOf(user)).replace(/[!'()*~]/g, percentEncode)}`

async function connect() {
  const response = await fetch(`session${location.search}`, { signal: AbortSignal.timeout(5000) })
  if (!response.ok) throw new Error(await response.text())
  const { user, friends, token }: Session = await response.json()
  friends.forEach(ensureListItem)

  const connection = mqtt.connect('wss://presence.example.com:8084', {
    protocolVersion: 5, username: 'chat/web', password: token, clientId: `${nameOf(user)}:${tab}`,
    keepalive: 5, connectTimeout: 5000,
    reconnectPeriod: 0, // stayConnected reconnects, with a new token
  })
  client = connection
  connection.on('connect', (connack) => {
    showStatus(connack.properties?.reasonString ?? `You are online as ${user.name}.`)
    if (friends.length > 0) connection.subscribe(friends.map(topicOf), (error) => error && showStatus(error.message))
  })
  connection.on('message', (topic, payload) => {
    const friend = friends.find((f) => topicOf(f) === topic)
    if (friend) showFriend(friend, JSON.parse(payload.toString()).state)
  })
  await new Promise<void>((resolve, reject) => connection.on('close', resolve).on('error', reject))
}

async function stayConnected() {
  for (;;) {
    await connect().then(() => showStatus('Reconnecting…'), (error) => showStatus(`Reconnecting… ${error.message}`))
    client?.end(true)
    await new Promise((resolve) => setTimeout(resolve, 500 + Math.random() * 2000))
  }
}

addEventListener('pagehide', () => client?.end())
void stayConnected()

function showStatus(text: string) {
  document.querySelector('[role=status]')?.replaceChildren(text)
}

function showFriend(friend: User, state: 'online' | 'offline') {
  const item = ensureListItem(friend)
  item.className = state
  item.textContent = `${friend.name} is ${state}` // not innerHTML, because users choose their names
}

function ensureListItem(friend: User) {
  const id = `friend-${friend.id}`
  const item = document.getElementById(id) ?? Object.assign(document.createElement('li'), { id, textContent: friend.name })
  if (!item.isConnected) document.querySelector('ul')?.append(item)
  return item
}

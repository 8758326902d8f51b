// The answers of the plugin, and the requests for them. The Go types have the details.

export interface Condition { type: string; status: string; reason: string; message: string }

export interface Member { name: string; state: string; since?: string; message?: string }

export interface Presence {
  metadata: { namespace: string; name: string; labels?: Record<string, string>; annotations?: Record<string, string> }
  spec: { nodes?: object; servers?: object; clients?: object }
  status?: {
    subject?: string
    mode?: string
    reason?: string
    counts?: { members: number; alive: number; suspect: number; overloaded?: number; dead: number; connections?: number }
    notAlive?: Member[]
    conditions?: Condition[]
  }
}

/** What the clients of all pods of a Presence got within 10 s. */
export interface Experience { requests: number; failed: number; wait: string; waiting: number }

export interface Failover {
  metadata: { namespace: string; name: string; creationTimestamp: string }
  spec: { presence: string; server: string; scope?: 'Pod' | 'Node'; reason?: string; evidence?: string; clients?: number; count?: number; targets?: { server: string; weight: number }[] }
  status?: {
    receivers: number
    moved: number
    pending: number
    lost: number
    movedBy?: { directive: number; ownTimeout: number; severed: number }
    detectedAt?: string
    decidedAt?: string
    firstMovedAt?: string
    completedAt?: string
    severed?: { handedOver?: number; notHandedOver?: number; handoverProblem?: string }
    sever?: { clientsPerSecond: number }
    impact?: { before: Experience; after?: Experience }
    node?: { severed?: { node: string; connections: number; flows: number }[]; returnedAt?: string }
    conditions?: Condition[]
  }
}

export interface Concern {
  level: 'failed' | 'suspect' | 'idle'
  presence: string
  what: string
  does: string
  todo: string
  evidence?: string
  nodes?: boolean
  members?: Member[]
  /** The IDs of the Services that wait for this one. */
  sufferers?: string[]
  reason?: string
}

/** The pods of one Presence of servers. id is the Presence's NAMESPACE/NAME. */
export interface Service {
  id: string
  namespace: string
  name: string
  pods: number
  role?: 'cause' | 'waits'
  level?: 'failed' | 'suspect'
  state?: string
  waitsFor?: string[]
  remarks?: Record<string, string>
  heartbeats?: boolean
  unreadable?: boolean
}

export interface Call { from: string; to: string }

export interface CallGraph { calls: Call[]; requests: Record<string, Requests>; notes: string[]; askedNodes: number }

export interface Server extends Member {
  presence: string
  node?: string
  zone?: string
  clients: number
  capacity?: number
  answer: string
  slow?: boolean
  out?: boolean
  exempt?: string
}

export interface Requests {
  perSecond: number
  ended: number
  failed: number
  abandoned: number
  dropped: number
  errors: number
  shed: number
  waiting: number
  p50Millis?: number
  p90Millis?: number
}

export interface RequestReport { pods: { name: string; requests?: Requests }[]; notes: string[] }

export interface Zone { name: string; nodes: number; notAlive?: Member[] }

export interface Move { failover: string; rate: number; receivers: { server: string; weight: number }[] }

export interface Overview { at: string; controller: string; leading: boolean; zones: Zone[]; servers: Server[]; moves: Move[] }

export interface Situation {
  /** The name of the recording that is shown instead of a cluster. */
  recording?: string
  at: string
  cluster: string
  presences: Presence[] | null
  failovers: Failover[] | null
  concerns: Concern[]
  services?: Service[]
  overviews: Overview[]
  missing: string[]
  alive: boolean
  hangs: number
}

export interface Hang {
  server: string
  startedAt: string
  endedAt?: string
  stillHangs: boolean
  waitingClients?: number
  action: string
  cause?: { reason: string; message: string }
}

export interface PresenceHangs { presence: string; mode: string; summary: string; hangs: Hang[]; truncated: boolean; notes: string[]; command?: string }

export interface HangReport { at: string; coverage: string[]; presences: PresenceHangs[]; missing?: string }

export interface Observer {
  name: string
  zone?: string
  says?: string
  since?: string
  ignored?: string
  answer: string
  detail?: string
}

export interface Report {
  server: string
  presence?: string
  mode?: string
  status?: { state: string; since?: string; message: string; stale?: string }
  exempt?: string[]
  pod?: { accepting?: string; drained?: string }
  judgement?: {
    at: string
    controller: string
    leading: boolean
    state: string
    since: string
    message: string
    changes?: string[]
    evidence: {
      observers: Observer[]
      record: string
      node?: string
      nodeState?: string
      queueDelay: string
      applicationServer?: boolean
      leftLate: number
      leftLateLimit: number
      sessions: number
      answerTime: string
    }
  }
  unasked?: string
  failovers: Failover[] | null
  doing: string[]
  outdated?: string
}

/** When each observer got answers, and how long they took, in milliseconds. */
export interface AnswerTimes { began: string; ended: string; observers: Record<string, [at: number, ms: number][]> }

/** A command that the page can run. */
export interface Action {
  verb: 'drain' | 'undrain' | 'pause' | 'resume' | 'adopt'
  kind: 'pod' | 'failover' | 'presence' | 'service'
  namespace: string
  name: string
}

/** What the user may do with the pods of a namespace. */
export interface Permissions { drain: boolean; putBack: boolean; pause: boolean }

export interface Preview { command: string; happens: string[]; changes?: string }

/** The plugin doesn't answer, or it can't do what was asked. */
export class Fault extends Error {
  constructor(message: string, readonly ended: boolean) { super(message) }
}

async function ask(path: string, init?: RequestInit): Promise<Response> {
  let response: Response
  try {
    response = await fetch('api/' + path, init)
  } catch {
    throw new Fault('kubectl presence ui has ended. Run it again.', true)
  }
  if (response.ok) return response
  const text = await response.text()
  let message = text
  try {
    message = (JSON.parse(text) as { error: string }).error
  } catch { /* it isn't JSON */ }
  throw new Fault(message, false)
}

export async function get<T>(path: string, query: Record<string, string> | string[][] = {}): Promise<T> {
  const search = new URLSearchParams(query).toString()
  return (await ask(search ? `${path}?${search}` : path)).json() as Promise<T>
}

/** Runs an action. Calls said with its output, as it comes. Throws a Fault if it fails. */
export async function act(action: Action, said: (text: string) => void): Promise<void> {
  const response = await ask('act', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(action) })
  let rest = ''
  const decoder = new TextDecoder()
  for (let reader = response.body!.getReader(), part = await reader.read(); !part.done; part = await reader.read()) {
    rest += decoder.decode(part.value, { stream: true })
    const lines = rest.split('\n')
    rest = lines.pop()!
    for (const line of lines) {
      const { text, error } = JSON.parse(line) as { text?: string; error?: string }
      if (error) throw new Fault(error, false)
      if (text) said(text)
    }
  }
}

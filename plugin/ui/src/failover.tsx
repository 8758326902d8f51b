// One Failover: how fast clients leave and arrive, where they go, and why at this pace.

import type { Action, Experience, Failover as Type, Situation } from './api'
import { Chart } from './chart'
import { Advice, Sign } from './parts'
import { key, rates, type Sample } from './samples'
import { count, many, milliseconds, moment, split, stop, time, took } from './text'

export const inProgress = (f: Type): boolean =>
  !f.status?.conditions?.some(c => c.type === 'Processing' && c.status === 'False')

const processingOf = (f: Type) => f.status?.conditions?.find(c => c.type === 'Processing')

const isUndone = (f: Type): boolean => processingOf(f)?.reason === 'Undone'

/** Says how far a Failover is, with a sign. */
function Outcome({ failover: f }: { failover: Type }) {
  const from = `${f.spec.reason === 'Stuck' ? 'a hung process of ' : ''}${f.spec.server}`
  if (inProgress(f)) return <><Sign level="act" />Clients are leaving {from}</>
  if (isUndone(f)) return <><Sign level="suspect" />The move from {from} was undone</>
  const done = f.status?.conditions?.some(c => c.type === 'Succeeded' && c.status === 'True')
  return done ? <><Sign level="well" />Clients have left {from}</> : <><Sign level="suspect" />Not all clients have left {from}</>
}

export function Failover({ name, now, samples, run }: { name: string; now: Situation; samples: Map<string, Sample[]>; run: (a: Action) => void }) {
  const f = now.failovers?.find(f => key(f) === name)
  if (!f) return <><h1 tabIndex={-1}>{split(name)[1]}</h1><p>This Failover doesn't exist any more.</p><p><a href="#/">Back to the overview</a></p></>
  const s = f.status
  const processing = processingOf(f)
  const open = inProgress(f)
  const undone = isUndone(f)
  const all = (s?.moved ?? 0) + (s?.pending ?? 0) + (s?.lost ?? 0)
  const ofNode = f.spec.scope === 'Node'
  const stuck = f.spec.reason === 'Stuck'
  const seen = samples.get(name) ?? []
  const pod = now.overviews.flatMap(o => o.servers).find(s => s.name === `${f.metadata.namespace}/${f.spec.server}`)
  // A Service chooses where the clients of its pods go, whatever the Failover has planned.
  const choosesReceivers = now.services?.some(s => s.id === `${f.metadata.namespace}/${f.spec.presence}` && s.heartbeats)
  return (
    <>
      <p class="back"><a href="#/">← Overview</a></p>
      <header class="headline">
        <h1 tabIndex={-1}><Outcome failover={f} /></h1>
        <p>{!ofNode && reasons[f.spec.reason ?? 'Drain']} {f.spec.evidence && stop(f.spec.evidence)}</p>
      </header>
      <section>
        {!ofNode && !undone && <>
          <p class="big"><strong>{count(s?.moved ?? 0)}</strong> of {many(all, 'client')} {all === 1 ? 'has' : 'have'} {stuck ? 'left the hung process' : 'reached other servers'}</p>
          <progress value={s?.moved ?? 0} max={all || 1} aria-label="Clients that have moved" />
          <p class="quiet">{count(s?.pending ?? 0)} left{!!s?.lost && `, ${count(s.lost)} went offline instead`}</p>
        </>}
        {!ofNode && <>
          {!!s?.severed?.handedOver && <p>{many(s.severed.handedOver, 'unread request')} went to other pods.</p>}
          {!!s?.severed?.notHandedOver && <p>{many(s.severed.notHandedOver, 'unread request')} got a reset, because a handover wasn't proven safe.</p>}
          {s?.severed?.handoverProblem && <p>A handover has failed: {stop(s.severed.handoverProblem)}</p>}
        </>}
        {processing?.message && <p><Advice text={processing.message} run={run} /></p>}
        {undone && <p class="quiet">{many(s?.moved ?? 0, 'client')} had moved by then.</p>}
        {!open && pod && <p>Now, <a href={`#/server/${pod.name}`}>{f.spec.server}</a> is {pod.state}, and {pod.out ? 'out of service' : 'in service'}.</p>}
      </section>
      {s?.impact && <section><h2>What clients got</h2>{hasHelped(f) && <p>The move has helped.</p>}<Impact failover={f} /></section>}
      {!ofNode && (open || seen.length > 2) && <section>
        <h2>Pace</h2>
        <Pace failover={f} now={now} />
        {seen.length > 2 && <Chart label="Clients per second" from={seen[0]!.at} to={seen.at(-1)!.at} say={v => count(Math.round(v))} lines={[
          { name: 'leaving', points: rates(seen, s => -s.here) },
          { name: 'arriving', points: rates(seen, s => s.moved) },
        ]} />}
      </section>}
      {choosesReceivers && !undone && <Receivers failover={f} now={now} />}
      <Severed failover={f} />
      <Times failover={f} />
    </>
  )
}

/** Lists the last Failovers of a server, each with what it has done for clients. */
export const LastFailovers = ({ all }: { all: Type[] }) => (
  <section>
    <h2>Failovers of its clients</h2>
    {all.map(f => (
      <div class="failover" key={key(f)}>
        <p>
          <a href={`#/failover/${key(f)}`}>{f.metadata.name}</a>{' '}
          <span class="quiet">{f.spec.reason}, {moment(f.metadata.creationTimestamp)}</span>
        </p>
        <p>{isUndone(f) ? <Outcome failover={f} /> : processingOf(f)?.reason ?? 'Waiting'}</p>
        <Impact failover={f} />
      </div>))}
  </section>
)

const figures: [name: string, format: (e: Experience) => string][] = [
  ['Failed requests', e => e.requests ? `${count(e.failed)} of ${count(e.requests)}` : 'none ended'],
  ['Typical wait', e => e.requests && milliseconds(e.wait) < 1 ? 'under 1 ms' : took(milliseconds(e.wait))],
  ['Clients still waiting', e => count(e.waiting)],
]

/** Reports whether one figure has at least halved, and none has doubled. */
function hasHelped(f: Type): boolean {
  const { before, after } = f.status?.impact ?? {}
  if (!before || !after?.requests || isUndone(f)) return false
  const measures: ((e: Experience) => number)[] = [e => e.failed / (e.requests || 1), e => Math.max(milliseconds(e.wait), 10), e => e.waiting]
  return measures.some(of => of(after) < of(before) / 2) && !measures.some(of => of(after) > 2 * of(before))
}

/** Compares what clients got before and after a Failover. */
function Impact({ failover: f }: { failover: Type }) {
  if (!f.status?.impact) return null
  const { before, after } = f.status.impact
  return (
    <table class="impact" aria-label={`What clients got before and after ${f.metadata.name}`}>
      <thead>
        <tr>
          <th scope="col">All pods, within 10 s</th><th scope="col" class="number">Before</th>
          <th scope="col" class="number">{isUndone(f) ? 'After the move' : 'After'}</th>
        </tr>
      </thead>
      <tbody>{figures.map(([name, format]) => (
        <tr key={name}>
          <th scope="row">{name}</th>
          <td class="number">{format(before)}</td>
          <td class="number">{after ? format(after) : <span class="quiet">not measured</span>}</td>
        </tr>))}
      </tbody>
    </table>
  )
}

const reasons: Record<string, string> = {
  Overloaded: "The server accepts connections, but doesn't answer in time, or fails more requests than its peers.",
  Dead: 'The server or its node is gone.',
  Stuck: 'One process of the pod hangs. Rollcall closes only the connections that wait for it, and the pod stays in service.',
  Returned: 'Another server is back in service, and gets its share of the clients.',
  Rebalance: 'The server had more clients than others.',
  Slow: 'The pod was slower than its peers, so Rollcall took it out of service on trial.',
  Surplus: 'The pod was slow, and had more than its share of the load. It stays in service.',
  Drain: 'Somebody asked for it.',
}

const moveOf = (f: Type, now: Situation) => now.overviews.flatMap(o => o.moves).find(m => m.failover === key(f))

/** Says how fast clients should move, and what decides that. */
function Pace({ failover: f, now }: { failover: Type; now: Situation }) {
  const move = moveOf(f, now)
  if (!inProgress(f) || !move) return null
  const servers = now.overviews.flatMap(o => o.servers)
  const slowest = Math.max(0, ...move.receivers.map(r => milliseconds(servers.find(s => s.name === r.server)?.answer ?? '')))
  return (
    <p>
      {move.rate > 0 ? `${many(Math.round(move.rate), 'client')} per second. ` : 'No clients move now. '}
      {slowest > 0 && `The slowest receiver answers probes in ${took(slowest)}. Clients move faster while all receivers answer fast.`}
    </p>
  )
}

function Receivers({ failover: f, now }: { failover: Type; now: Situation }) {
  const { namespace } = f.metadata
  const targets = moveOf(f, now)?.receivers ?? (f.spec.targets ?? []).map(t => ({ ...t, server: `${namespace}/${t.server}` }))
  const sum = targets.reduce((n, t) => n + t.weight, 0)
  const servers = now.overviews.flatMap(o => o.servers)
  if (!targets.length) return null
  return (
    <section>
      <h2 id="receivers">Where they go</h2>
      <table aria-labelledby="receivers">
        <thead><tr><th scope="col">Server</th><th scope="col" class="number">Gets</th><th scope="col" class="number">Has now</th><th scope="col" class="number">Probe time</th></tr></thead>
        <tbody>{targets.map(t => {
          const s = servers.find(s => s.name === t.server)
          return (
            <tr key={t.server}>
              <th scope="row"><a href={`#/server/${t.server}`}>{split(t.server)[1]}</a></th>
              <td class="number">{Math.round(t.weight / (sum || 1) * 100)} %</td>
              <td class="number">{s ? count(s.clients) : '–'}</td>
              <td class="number">{took(milliseconds(s?.answer ?? ''))}</td>
            </tr>)
        })}</tbody>
      </table>
    </section>
  )
}

/** Lists what the severers have closed for a failed node. */
function Severed({ failover: f }: { failover: Type }) {
  const nodes = f.status?.node?.severed ?? []
  if (!nodes.length) return null
  return (
    <section>
      <h2 id="severed">Where its clients were</h2>
      <table aria-labelledby="severed">
        <thead><tr><th scope="col">Node</th><th scope="col" class="number">Connections closed</th><th scope="col" class="number">Other flows removed</th></tr></thead>
        <tbody>{nodes.map(n =>
          <tr key={n.node}><th scope="row">{n.node}</th><td class="number">{count(n.connections)}</td><td class="number">{count(n.flows)}</td></tr>)}
        </tbody>
      </table>
    </section>
  )
}

function Times({ failover: f }: { failover: Type }) {
  const s = f.status
  const times = [['First evidence', s?.detectedAt], ['Decision', s?.decidedAt], ['First client moved', s?.firstMovedAt], [isUndone(f) ? 'Undone' : 'End', s?.completedAt], ['Node back', s?.node?.returnedAt]] as const
  return (
    <section>
      <h2>When</h2>
      <dl class="facts">{times.map(([what, at]) => at && <><dt>{what}</dt><dd>{time(Date.parse(at))}</dd></>)}</dl>
    </section>
  )
}

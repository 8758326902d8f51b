// One server: its state, the evidence, and what would change it.

import { useEffect, useState } from 'preact/hooks'
import { get, type Action, type AnswerTimes, type Observer, type Permissions, type Report, type Service } from './api'
import { Chart } from './chart'
import { LastFailovers } from './failover'
import { useLive } from './live'
import { Advice, levelOf, Sign } from './parts'
import { ServerRequests } from './requests'
import { count, milliseconds, span, split, stop, took } from './text'

export function Server({ name, services, run }: { name: string; services: Service[]; run: (a: Action) => void }) {
  const live = useLive(() => get<Report>('server', { name }), name, 1000)
  const r = live.data
  const [namespace, pod] = split(name)
  if (!r) return live.fault ? <><h1 tabIndex={-1}>{pod}</h1><p class="notice" role="alert">{live.fault.message}</p></> : <p class="quiet">Loading …</p>
  const j = r.judgement
  const state = j?.state ?? r.status?.state ?? 'Unknown'
  const since = j ? Date.parse(j.at) - Date.parse(j.since) : 0
  // A pod that is slow, or that waits for a callee, can still have the state Alive.
  const trouble = services.filter(s => s.namespace === namespace).flatMap(s => Object.entries(s.remarks ?? {})).find(([troubled]) => troubled === pod)?.[1]
  return (
    <>
      <p class="back"><a href="#/">← Overview</a></p>
      <header class="headline">
        <h1 tabIndex={-1}><Sign level={trouble && state === 'Alive' ? 'suspect' : levelOf(state)} />{pod} {trouble ?? `is ${state}`}</h1>
        <p>{since > 0 && `${trouble ? `${state} for` : 'For'} ${span(since)}. `}{stop(j?.message ?? r.status?.message ?? '')}</p>
        <Actions report={r} namespace={namespace} pod={pod} run={run} />
      </header>
      {live.fault && <p class="notice" role="alert">{live.fault.message} Below is the last known state.</p>}
      {r.outdated && <p class="notice">{r.outdated}</p>}
      <section>
        <h2>What Rollcall does</h2>
        {r.doing.map(s => <p key={s}><Advice text={s} run={run} /></p>)}
      </section>
      {!!j?.changes?.length &&
        <section>
          <h2>What would change its state</h2>
          {j.changes.map(s => <p key={s}>{s}</p>)}
        </section>}
      {r.unasked && <p class="notice">The reports of its observers are missing, and the state is as old as its last change if no controller runs. {r.unasked}</p>}
      <ServerRequests server={name} />
      {!!r.failovers?.length && <LastFailovers all={r.failovers} />}
      {j && <Answers server={name} limit={milliseconds(j.evidence.answerTime)} />}
      {j && <Observers all={j.evidence.observers} at={j.at} />}
      {j && <Evidence of={j.evidence} />}
    </>
  )
}

/** Offers what the user may do with a pod that exists. */
function Actions({ report: r, namespace, pod, run }: { report: Report; namespace: string; pod: string; run: (a: Action) => void }) {
  const may = useLive(() => get<Permissions>('permissions', { namespace }), namespace, 60_000).data
  if (!r.pod || !may) return null
  const { drained } = r.pod
  const paused = r.exempt?.includes(`pod/${pod}`)
  const lacks = [drained ? !may.putBack && 'delete failovers' : !may.drain && 'create failovers', !may.pause && 'patch pods'].filter(s => s !== false)
  return (
    <p class="actions">
      {drained
        ? may.putBack && <button type="button" onClick={() => run({ verb: 'undrain', kind: 'failover', namespace, name: drained })}>Put back …</button>
        : may.drain && <button type="button" onClick={() => run({ verb: 'drain', kind: 'pod', namespace, name: pod })}>Drain …</button>}
      {may.pause && <button type="button" onClick={() => run({ verb: paused ? 'resume' : 'pause', kind: 'pod', namespace, name: pod })}>{paused ? 'Resume' : 'Pause'} …</button>}
      {lacks.length > 0 && <span class="quiet">To drain or pause this pod, you need the permission to {lacks.join(' and to ')}.</span>}
    </p>
  )
}

/** The answer times that a controller has recorded. */
function Answers({ server, limit }: { server: string; limit: number }) {
  const [times, setTimes] = useState<AnswerTimes>()
  const [fault, setFault] = useState('')
  useEffect(() => {
    setTimes(undefined)
    get<AnswerTimes>('answers', { server }).then(setTimes, (e: Error) => setFault(e.message))
  }, [server])
  const to = Date.parse(times?.ended ?? '')
  const lines = Object.entries(times?.observers ?? {}).slice(0, 3).map(([name, points]) => ({ name, points: steps(points, to, 2 * limit) }))
  return (
    <section>
      <h2>Probe times in the last hour</h2>
      {fault ? <p class="notice">{fault}</p> : !times ? <p class="quiet">Downloading them …</p>
        : <Chart label={`Limit: ${took(limit)}.`} lines={lines} from={Date.parse(times.began)} to={to} say={ms => ms < 2 * limit ? took(ms) : `${took(ms)} or more, or no answer`} />}
    </section>
  )
}

/** Draws an answer time until the next report. Much longer ones than the limit would hide the others. */
function steps(points: [number, number][], to: number, most: number): [number, number][] {
  return points.flatMap(([at, ms], i) => {
    const value = Math.min(ms || most, most) // 0: no answer
    return [[at, value], [points[i + 1]?.[0] ?? to, value]] as [number, number][]
  })
}

const meanings: Record<string, string> = {
  ok: 'answers probes in time', slow: 'answers probes late', hung: "doesn't answer, though its kernel does", refused: 'refuses connections',
  lossy: 'the network loses packets', unreachable: "can't be reached", unasked: "can't be probed",
}

const Observers = ({ all, at }: { all: Observer[]; at: string }) => (
  <section>
    <h2 id="observers">What its observers report</h2>
    <table aria-labelledby="observers">
      <thead><tr><th scope="col">Observer</th><th scope="col">Report</th><th scope="col" class="number">Probe time</th><th scope="col" class="wide">Zone</th></tr></thead>
      <tbody>
        {all.map(o => (
          <tr key={o.name}>
            <th scope="row">{o.name}</th>
            <td>
              <Sign level={o.ignored ? 'idle' : o.says === 'ok' ? 'well' : o.says === 'slow' || o.says === 'hung' || o.says === 'refused' ? 'failed' : 'suspect'} />
              {meanings[o.says ?? ''] ?? o.says ?? 'nothing yet'}
              {o.since && <span class="quiet"> for {span(Date.parse(at) - Date.parse(o.since))}</span>}
              {o.detail && <p>{o.detail}</p>}
              {o.ignored && o.says && <p class="quiet">This doesn't count: {o.ignored}.</p>}
            </td>
            <td class="number">{took(milliseconds(o.answer))}</td>
            <td class="wide">{o.zone || '–'}</td>
          </tr>))}
      </tbody>
    </table>
  </section>
)

const Evidence = ({ of: e }: { of: NonNullable<Report['judgement']>['evidence'] }) => (
  <section>
    <h2>Other evidence</h2>
    <dl class="facts">
      {!e.applicationServer && <>
        <dt>Clients that left because of late answers</dt><dd>{e.leftLate ? `${count(e.leftLate)} in the last seconds. It counts from ${count(e.leftLateLimit)} on` : 'None'}</dd>
        <dt>Delay of its work queue</dt><dd>{milliseconds(e.queueDelay) ? `${took(milliseconds(e.queueDelay))}. The limit is ${took(milliseconds(e.answerTime))}` : 'Not reported'}</dd>
        <dt>Record in etcd</dt><dd>{e.record}</dd>
        <dt>Clients when it was last healthy</dt><dd>{e.sessions ? count(e.sessions) : 'Unknown'}</dd>
      </>}
      <dt>Node</dt><dd>{e.node || '–'}{e.nodeState && `, which is ${e.nodeState}`}</dd>
    </dl>
  </section>
)

// What the clients of a pod see: the figures of `kubectl presence top`.

import { useRef } from 'preact/hooks'
import { get, type RequestReport, type Requests } from './api'
import { useLive } from './live'
import { count, took } from './text'

/**
 * Keeps the figures of some servers up to date, and says why some are missing. Other servers wait for the next round,
 * so that sorting and filtering put no load on the cluster. Old figures never stay.
 */
export function useRequests(servers: string[]): [figures: Map<string, Requests>, notes: string[]] {
  const wanted = useRef(servers)
  wanted.current = servers
  const load = async () => wanted.current.length ? get<RequestReport>('requests', wanted.current.map(s => ['server', s])) : undefined
  const { data, fault } = useLive(load, 'requests', 3000)
  const figures = new Map<string, Requests>()
  if (fault) return [figures, [`No figures of requests: ${fault.message}`]]
  for (const pod of data?.pods ?? []) if (pod.requests) figures.set(pod.name, pod.requests)
  return [figures, data?.notes ?? []]
}

export const rate = (r: Requests): string => r.perSecond > 0 && r.perSecond < 10 ? r.perSecond.toFixed(1) : count(Math.round(r.perSecond))

/** 0 % only for none, and 100 % only for all. */
export function failedShare(r: Requests): string {
  if (!r.ended) return '–'
  return r.failed > 0 && 100 * r.failed < r.ended ? '< 1 %' : `${Math.floor(100 * r.failed / r.ended)} %`
}

export const percentile = (r: Requests, ms: number | undefined): string => ms ? took(ms) : r.ended || r.waiting ? 'unanswered' : '–'

export const RequestHeaders = () => (
  <>{['Requests/s', 'Failed', 'p50', 'p90'].map(name => <th key={name} scope="col" class="wide number">{name}</th>)}</>
)

export const RequestCells = ({ of: r }: { of: Requests }) => (
  <>{[rate(r), failedShare(r), percentile(r, r.p50Millis), percentile(r, r.p90Millis)].map((text, i) => <td key={i} class="wide number">{text}</td>)}</>
)

function failures(r: Requests): string {
  const kinds = { 'abandoned by the client': r.abandoned, 'dropped by the server': r.dropped, 'shed (503)': r.shed, 'with an error (5xx)': r.errors }
  return Object.entries(kinds).filter(([, n]) => n > 0).map(([kind, n]) => `${count(n)} ${kind}`).join(', ')
}

export function ServerRequests({ server }: { server: string }) {
  const [figures, notes] = useRequests([server])
  const r = figures.get(server)
  if (!r && !notes.length) return null
  return (
    <section>
      <h2>Requests in the last 10 s</h2>
      {r &&
        <dl class="facts">
          <dt>Per second</dt><dd>{rate(r)}</dd>
          <dt>Failed</dt><dd>{r.failed ? `${count(r.failed)} of ${count(r.ended)}: ${failures(r)}` : 'None'}</dd>
          <dt>Answer time, p50</dt><dd>{percentile(r, r.p50Millis)}</dd>
          <dt>Answer time, p90</dt><dd>{percentile(r, r.p90Millis)}</dd>
          <dt>Waiting now</dt><dd>{count(r.waiting)}</dd>
        </dl>}
      {notes.map(n => <p class="quiet" key={n}>{n}</p>)}
    </section>
  )
}

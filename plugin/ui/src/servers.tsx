// Tables of servers, the worst first.

import { useState } from 'preact/hooks'
import type { Server } from './api'
import { Bar, levelOf, Sign, State, usePages } from './parts'
import { RequestCells, RequestHeaders, useRequests } from './requests'
import { capitalize, matches, milliseconds, span, split, took } from './text'

/** What is special about a server, besides its state. */
const remarks = (s: Server, at: string, isExplained: boolean): string => [
  s.state !== 'Alive' && s.since && `for ${span(Date.parse(at) - Date.parse(s.since))}`, s.slow && !isExplained && 'slow', s.out && 'out of service', s.exempt?.toLowerCase(),
].filter(Boolean).join(', ')

const severity = ['failed', 'suspect', 'idle', 'well']

/** The text that a filter searches. */
export const describe = (s: Server): string => `${s.name} ${s.state} ${s.zone ?? ''} ${s.node ?? ''} ${s.presence}`

/** All servers as they were at one time of a recording. */
export function PastServers({ servers, at, then }: { servers: Server[]; at: string; then: string }) {
  const [filter, setFilter] = useState('')
  const found = servers.filter(s => matches(describe(s), filter))
  return (
    <section>
      <div class="title">
        <h2>Servers at {then}</h2>
        {servers.length > 10 &&
          <input type="search" placeholder="Name, state, zone or node" aria-label="Filter the servers" value={filter} onInput={e => setFilter(e.currentTarget.value)} />}
      </div>
      <ServerTable servers={found} at={at} label={`Servers at ${then}`} troubles={{}} isPast />
      {found.length === 0 && <p>No server matches "{filter}".</p>}
    </section>
  )
}

/** troubles says what is wrong with some pods, by name. It replaces their state. */
export function ServerTable({ servers, at, label, troubles, isPast }: { servers: Server[]; at: string; label: string; troubles: Record<string, string>; isPast?: boolean }) {
  const troubleByPod = new Map(Object.entries(troubles))
  const troubleOf = (s: Server) => troubleByPod.get(split(s.name)[1])
  const level = (s: Server) => s.state === 'Alive' && troubleOf(s) ? 'suspect' : levelOf(s.state)
  const rank = (s: Server): number => severity.indexOf(level(s) === 'well' && (s.slow || s.out) ? 'idle' : level(s))
  const sorted = servers.toSorted((a, b) => rank(a) - rank(b) || b.clients - a.clients || (a.name < b.name ? -1 : 1))
  const several = new Set(servers.map(s => split(s.name)[0])).size > 1
  const most = Math.max(1, ...servers.map(s => s.clients))
  const [shown, more] = usePages(sorted, 20)
  const [figures, notes] = useRequests(isPast ? [] : shown.map(s => s.name))
  const hasFigures = figures.size > 0
  return (
    <>
      <table class="servers" aria-label={label}>
        <thead>
          <tr>
            <th scope="col">Pod</th><th scope="col">State</th><th scope="col">Clients</th>
            {hasFigures ? <RequestHeaders /> : <th scope="col" class="wide number">Probe time</th>}
            <th scope="col" class="wide">Node</th>
          </tr>
        </thead>
        <tbody>
          {shown.map(s => (
            <tr key={s.name}>
              <th scope="row">{isPast ? split(s.name)[1] : <a href={`#/server/${s.name}`}>{split(s.name)[1]}</a>} {several && <span class="quiet">{split(s.name)[0]}</span>}</th>
              <td>
                {troubleOf(s) ? <><Sign level={level(s)} />{capitalize(troubleOf(s)!.replace(/^is /, ''))}</> : <State state={s.state} />} <span class="quiet">{remarks(s, at, !!troubleOf(s))}</span>
              </td>
              <td><Bar value={s.clients} of={s.capacity || most}>{!!s.capacity && s.clients > 0.9 * s.capacity && <span class="quiet">nearly full</span>}</Bar></td>
              {figures.has(s.name) ? <RequestCells of={figures.get(s.name)!} />
                : hasFigures ? <td class="wide number quiet" colSpan={4}>probe time: {took(milliseconds(s.answer))}</td>
                : <td class="wide number">{took(milliseconds(s.answer))}</td>}
              <td class="wide">{s.node || '–'} <span class="quiet">{s.zone}</span></td>
            </tr>))}
        </tbody>
      </table>
      {more}
      {notes.map(n => <p class="wide footnote" key={n}>{n}</p>)}
    </>
  )
}

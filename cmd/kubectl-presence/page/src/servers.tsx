// The table of all servers, the worst first. With a time, it shows how they were then.

import { useMemo, useState } from 'preact/hooks'
import type { Server } from './api'
import { Bar, levelOf, State, usePages } from './parts'
import { RequestCells, RequestHeaders, useRequests } from './requests'
import { matches, milliseconds, span, split, took } from './text'

/** What is special about a server, besides its state. */
const remarks = (s: Server, at: string): string => [
  s.state !== 'Alive' && s.since && `for ${span(Date.parse(at) - Date.parse(s.since))}`, s.slow && 'slow', s.out && 'out of service', s.exempt?.toLowerCase(),
].filter(Boolean).join(', ')

const severity = ['failed', 'suspect', 'idle', 'well']

const rank = (s: Server): number => severity.indexOf(s.state === 'Alive' && (s.slow || s.out) ? 'idle' : levelOf(s.state))

export function Servers({ servers, at, then }: { servers: Server[]; at: string; then?: string }) {
  const [filter, setFilter] = useState('')
  const found = useMemo(() => {
    return servers
      .filter(s => matches(`${s.name} ${s.state} ${s.zone} ${s.node} ${s.presence}`, filter))
      .sort((a, b) => rank(a) - rank(b) || b.clients - a.clients || (a.name < b.name ? -1 : 1))
  }, [servers, filter])
  const several = new Set(servers.map(s => split(s.name)[0])).size > 1
  const most = useMemo(() => Math.max(1, ...servers.map(s => s.clients)), [servers])
  const [shown, more] = usePages(found, 20)
  const [figures, notes] = useRequests(then ? [] : shown.map(s => s.name))
  const hasFigures = figures.size > 0
  return (
    <section>
      <div class="title">
        <h2 id="servers">Servers {then && `at ${then}`}</h2>
        {servers.length > 10 &&
          <input type="search" placeholder="Name, state, zone or node" aria-label="Filter the servers" value={filter} onInput={e => setFilter(e.currentTarget.value)} />}
      </div>
      <table class="servers" aria-labelledby="servers">
        <thead>
          <tr>
            <th scope="col">Server</th><th scope="col">State</th><th scope="col">Clients</th>
            {hasFigures ? <RequestHeaders /> : <th scope="col" class="wide number">Probe time</th>}
            <th scope="col" class="wide">Node</th>
          </tr>
        </thead>
        <tbody>
          {shown.map(s => (
            <tr key={s.name}>
              <th scope="row">{then ? split(s.name)[1] : <a href={`#/server/${s.name}`}>{split(s.name)[1]}</a>} {several && <span class="quiet">{split(s.name)[0]}</span>}</th>
              <td><State state={s.state} /> <span class="quiet">{remarks(s, at)}</span></td>
              <td><Bar value={s.clients} of={s.capacity || most}>{!!s.capacity && s.clients > 0.9 * s.capacity && <span class="quiet">nearly full</span>}</Bar></td>
              {figures.has(s.name) ? <RequestCells of={figures.get(s.name)!} />
                : hasFigures ? <td class="wide number quiet" colSpan={4}>probe time: {took(milliseconds(s.answer))}</td>
                : <td class="wide number">{took(milliseconds(s.answer))}</td>}
              <td class="wide">{s.node || '–'} <span class="quiet">{s.zone}</span></td>
            </tr>))}
        </tbody>
      </table>
      {found.length === 0 && <p>No server matches "{filter}".</p>}
      {more}
      {hasFigures && <p class="wide footnote">These are the requests of the last 10 s, without probes. p50 and p90 estimate how soon 50&nbsp;% and 90&nbsp;% of them got an answer.</p>}
      {notes.map(n => <p class="wide footnote" key={n}>{n}</p>)}
    </section>
  )
}

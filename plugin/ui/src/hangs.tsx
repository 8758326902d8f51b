// Which pods hung, and whether the mode Automatic would have helped. The same report as kubectl presence hangs.

import { useState } from 'preact/hooks'
import { get, type Action, type Hang, type HangReport, type PresenceHangs } from './api'
import { useLive } from './live'
import { Advice, Command, Sign, usePages } from './parts'
import { count, many, matches, moment, span, split } from './text'

type Run = (a: Action) => void

export function Hangs({ run }: { run: Run }) {
  const { data: report, fault } = useLive(() => get<HangReport>('hangs'), 'hangs', 3000)
  const [filter, setFilter] = useState('')
  const all = report?.presences ?? []
  const found = all.filter(p => matches(`${p.presence} ${p.mode} ${p.hangs.map(h => `${h.server} ${h.cause?.reason ?? ''} ${h.action}`).join(' ')}`, filter))
  const [shown, more] = usePages(found, 10)
  const hangs = all.flatMap(p => p.hangs)
  const open = hangs.filter(h => h.stillHangs).length
  const helped = all.filter(p => p.command).length
  let title = 'Hangs'
  if (report) title = hangs.length === 0 ? 'Rollcall has seen no hang' : `${all.some(p => p.truncated) ? 'At least ' : ''}${many(hangs.length, 'hang')} in ${many(all.length, 'Presence')}`
  return (
    <>
      <header class="headline">
        <h1 tabIndex={-1}>{title}</h1>
        {open > 0 && <p><Sign level="failed" />{many(open, 'pod')} still {open === 1 ? 'hangs' : 'hang'}.</p>}
        {helped > 0 && <p>The mode Automatic would have helped {many(helped, 'Presence')}.</p>}
        {report?.coverage.map(line => <p class="quiet" key={line}><Advice text={line} run={run} /></p>)}
        {!report && !fault && <p class="quiet">Loading …</p>}
        {fault && !fault.ended && <p class="notice" role="alert">{fault.message}</p>}
        {report?.missing && <p class="notice">{report.missing}</p>}
        {(all.length > 3 || filter) &&
          <input type="search" placeholder="Presence, pod or cause" aria-label="Filter the hangs" value={filter} onInput={e => setFilter(e.currentTarget.value)} />}
      </header>
      {report && shown.map(p => <OnePresence key={p.presence} presence={p} at={report.at} run={run} />)}
      {found.length === 0 && filter && <section><p>No hang matches "{filter}".</p></section>}
      {more && <section>{more}</section>}
    </>
  )
}

function OnePresence({ presence: p, at, run }: { presence: PresenceHangs; at: string; run: Run }) {
  const [namespace, name] = split(p.presence)
  const [shown, more] = usePages(p.hangs, 5)
  return (
    <section class="hangs">
      <h2>{name} <span class="quiet">{namespace}, mode {p.mode}</span></h2>
      <p>{p.summary}</p>
      <table aria-label={`Hangs of ${p.presence}`}>
        <thead>
          <tr>
            <th scope="col" class="when wide">Started</th><th scope="col">Pod and cause</th><th scope="col" class="short">Duration</th>
            <th scope="col" class="short number">Waiting clients</th><th scope="col" class="did">Rollcall</th>
          </tr>
        </thead>
        <tbody>
          {shown.map(h => (
            <tr key={h.server + h.startedAt}>
              <td class="wide">{moment(h.startedAt)}</td>
              <th scope="row">{h.stillHangs ? <a href={`#/server/${namespace}/${h.server}`}>{h.server}</a> : h.server}{h.cause && <p class="quiet">{h.cause.message}</p>}</th>
              <td><Duration hang={h} at={at} /></td>
              <td class="number">{h.waitingClients === undefined ? '–' : count(h.waitingClients)}</td>
              <td>{h.action}</td>
            </tr>))}
        </tbody>
      </table>
      {more}
      {p.notes.map(note => <p key={note}><Advice text={note} run={run} /></p>)}
      {p.command && <p>To switch to Automatic: <Command text={p.command} /></p>}
    </section>
  )
}

function Duration({ hang: h, at }: { hang: Hang; at: string }) {
  const length = span(Math.max(1000, Date.parse(h.endedAt ?? at) - Date.parse(h.startedAt)))
  if (h.endedAt) return <>{length}</>
  return h.stillHangs ? <><Sign level="failed" />{length}<p class="quiet">still hangs</p></> : <>unknown</>
}

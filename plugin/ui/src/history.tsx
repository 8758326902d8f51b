// The recording: what failed when, what Rollcall did, and how everything was at any time.

import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { get } from './api'
import { groupBy, Sign, usePages } from './parts'
import { PastServers } from './servers'
import { complete, eventsOf, Player, type Event, type Story } from './story'
import { between, many, matches, span, split, time } from './text'

export function History({ file }: { file: string }) {
  const [story, setStory] = useState<Story>()
  const [fault, setFault] = useState('')
  const load = (query: Record<string, string>) => {
    setStory(undefined)
    setFault('')
    get<Story>('story', query).then(s => setStory(complete(s)), (e: Error) => setFault(e.message))
  }
  const refresh = () => load({ refresh: '1' })
  useEffect(() => load({}), [])
  if (!story) {
    return (
      <header class="headline">
        <h1 tabIndex={-1}>{file || 'The last hour'}</h1>
        {fault ? <p class="notice" role="alert">{fault} {!file && <button type="button" onClick={refresh}>Try again</button>}</p> : <p class="quiet">{file ? 'Reading the recording …' : 'Downloading the recording of the controller …'}</p>}
      </header>
    )
  }
  const length = span(Date.parse(story.ended) - Date.parse(story.began))
  const failures = story.faults.filter(f => !f.falseAlarm)
  const alarms = story.faults.length - failures.length
  const distinct = (nodes: boolean) => new Set(failures.filter(f => !!f.node === nodes).map(f => f.about)).size
  const failed = [distinct(false) && many(distinct(false), 'server'), distinct(true) && many(distinct(true), 'node')].filter(Boolean).join(' and ')
  return (
    <>
      <header class="headline">
        <h1 tabIndex={-1}>{failed || 'Nothing'} failed in {length}{alarms > 0 && `, with ${many(alarms, 'false alarm')}`}</h1>
        <p>{between(story.began, story.ended)}, {file ? `from the recording ${file}.` : <>from the memory of a controller. <button type="button" onClick={refresh}>Refresh</button></>}</p>
        {story.missing && <p class="notice">{story.missing}</p>}
      </header>
      <Timeline story={story} />
    </>
  )
}

const lanesShown = 8
const maxLaneLabel = 22

/** Names a lane. The end of a pod's name tells it from its peers, and its namespace from a namesake. */
function labelOf(about: string, hasNamesake: boolean): string {
  const name = hasNamesake ? about : split(about)[1]
  return name.length > maxLaneLabel ? `${name.slice(0, maxLaneLabel / 2 - 1)}…${name.slice(-maxLaneLabel / 2)}` : name
}

function Timeline({ story }: { story: Story }) {
  const from = Date.parse(story.began)
  const to = Math.max(from + 1, Date.parse(story.ended))
  const events = useMemo(() => eventsOf(story), [story])
  const player = useMemo(() => new Player(story), [story])
  const newestFirst = useMemo(() => story.faults.toSorted((a, b) => Date.parse(b.found) - Date.parse(a.found)), [story])
  const [at, setAt] = useState(() => newestFirst[0] ? Date.parse(newestFirst[0].found) : to)
  const servers = useMemo(() => player.at(at), [player, at])
  const lanes = useMemo(() => [...groupBy(newestFirst, f => f.about)], [newestFirst])
  const byName = useMemo(() => groupBy(lanes, ([about]) => split(about)[1]), [lanes])
  const [filter, setFilter] = useState('')
  const [shown, more] = usePages(lanes.filter(([about]) => matches(about, filter)), lanesShown)
  const place = (t: number) => `${(t - from) / (to - from) * 100}%`
  const previous = events.findLast(e => e.at < at)
  const next = events.find(e => e.at > at)
  return (
    <>
      <section class="timeline">
        {lanes.length > lanesShown &&
          <input type="search" placeholder="Pod, node or namespace" aria-label="Filter the faults" value={filter} onInput={e => setFilter(e.currentTarget.value)} />}
        {shown.map(([about, faults]) => (
          <div class="lane" key={about}>
            <span title={about}>{labelOf(about, byName.get(split(about)[1])!.length > 1)}</span>
            <div>{faults.map(f => {
              const end = f.ended ? Date.parse(f.ended) : to
              return <button type="button" key={f.found} class={f.falseAlarm ? 'fault brief' : 'fault'} style={{ left: place(Date.parse(f.began)), width: `${(end - Date.parse(f.began)) / (to - from) * 100}%` }}
                aria-label={`${about} was ${f.state} from ${time(Date.parse(f.found))} for ${span(end - Date.parse(f.found))}`} onClick={() => setAt(Date.parse(f.found))} />
            })}<i style={{ left: place(at) }} /></div>
          </div>))}
        {more}
        <div class="lane">
          <strong>{time(at)}</strong>
          <input type="range" min={from} max={to} step={Math.max(1, Math.round((to - from) / 2000))} value={at} aria-label="Time" aria-valuetext={time(at)} onInput={e => setAt(e.currentTarget.valueAsNumber)} />
        </div>
        {story.faults.some(f => f.falseAlarm) && <p class="quiet legend">An empty box is a false alarm.</p>}
        <p class="actions">
          <button type="button" disabled={!previous} onClick={() => previous && setAt(previous.at)}>← Previous event</button>
          <button type="button" disabled={!next} onClick={() => next && setAt(next.at)}>Next event →</button>
        </p>
      </section>
      <Log events={events} at={at} go={setAt} />
      {servers.length > 0 && <PastServers servers={servers} at={new Date(at).toISOString()} then={time(at)} />}
    </>
  )
}

/** The events around a time. */
function Log({ events, at, go }: { events: Event[]; at: number; go: (at: number) => void }) {
  const list = useRef<HTMLOListElement>(null)
  const current = events.findLastIndex(e => e.at <= at)
  useEffect(() => {
    const row = list.current?.querySelector<HTMLElement>('[aria-current]')
    if (row) list.current!.scrollTop = row.offsetTop - list.current!.clientHeight / 3
  }, [current])
  const first = Math.max(0, current - 50)
  return (
    <section>
      <h2 id="log">What happened</h2>
      <ol class="log" ref={list} aria-labelledby="log" tabIndex={0}>
        {events.slice(first, current + 50).map((e, i) => (
          <li key={first + i} aria-current={first + i === current ? 'time' : undefined}>
            <button type="button" onClick={() => go(e.at)}>{time(e.at)}</button>
            <span><Sign level={e.level} /><strong>{split(e.about)[1] || e.about}</strong>: {e.text}{e.why && <span class="quiet">. {e.why}</span>}</span>
          </li>))}
      </ol>
      {events.length === 0 && <p>Nothing.</p>}
    </section>
  )
}

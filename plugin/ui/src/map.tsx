// The map of a namespace: its tiers from left to right, with the cause of a fault and the path to it.

import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import type { Requests, Service } from './api'
import type { Traffic } from './calls'
import { draw, faultsOf, isDrawable, keyOf, maxDetailed, outside, waitsOf, withCallsOf, type Box, type Part } from './graph'
import { levelOfService, Sign } from './parts'
import { failedShare, percentile, rate } from './requests'
import { capitalize, list, many, nameIn } from './text'

interface Props {
  namespace: string
  services: Map<string, Service>
  traffic: Traffic
  open: (id: string) => void
}

/** found has the Services that match the filter, if there is one. knowsPods is false if no controller has answered. */
export function ServiceMap({ found, knowsPods, ...props }: Props & { found: string[] | undefined; knowsPods: boolean }) {
  const { namespace, services, traffic } = props
  const [wantsAll, setWantsAll] = useState(false)
  const all = [...services.values()]
  const own = all.filter(s => s.namespace === namespace).map(s => s.id)
  const calls = traffic.calls.filter(c => services.has(c.to) && (c.from === outside || services.has(c.from)))
  const faults = faultsOf(namespace, all)
  const whole = withCallsOf(own, faults, calls)
  if (!whole.calls.length) {
    const why = knowsPods ? 'no calls are known. The severers report them while they count requests' : "the page can't ask a controller. The notice above says why"
    return own.length > 1 && !traffic.isLoading ? <p class="footnote">There is no map, because {why}.</p> : null
  }
  let excerpt: Part | undefined
  if (whole.ids.length > maxDetailed && found?.length) {
    excerpt = withCallsOf(found, { ids: found, calls: [] }, [...calls, ...waitsOf(all)])
  } else if (whole.ids.length > maxDetailed && faults.ids.length) {
    const causes = faults.ids.filter(id => services.get(id)?.role === 'cause')
    excerpt = [withCallsOf(causes, faults, calls)].find(p => p.ids.length <= maxDetailed / 2) ?? faults
  }
  const part = excerpt && !(wantsAll && isDrawable(whole)) ? excerpt : whole
  const onMap = new Set(part.ids)
  const absent = own.filter(id => !onMap.has(id)).length
  if (!isDrawable(part)) return <p class="footnote">These are too many calls for one map. Filter the Services to see the calls of some.</p>
  return (
    <figure class="map">
      <Canvas part={part} {...props} />
      <figcaption>
        <span><svg viewBox="0 0 28 8" aria-hidden="true"><path class="call" d="M0 4h26m-5-3 5 3-5 3" /></svg>calls</span>
        {faults.calls.length > 0 && <span><svg viewBox="0 0 28 8" aria-hidden="true"><path class="call waits" d="M0 4h26m-5-3 5 3-5 3" /></svg>waits for</span>}
        <span class="rest">
          {part === excerpt ? `This is only the part around ${found?.length ? 'the Services that match' : 'the fault'}.`
            : absent > 0 && !traffic.isLoading && `Not shown: ${many(absent, 'Service')} without known calls.`}
        </span>
        {excerpt && isDrawable(whole) && <button type="button" onClick={() => setWantsAll(!wantsAll)}>{wantsAll ? 'Show less of the map' : 'Show the whole map'}</button>}
      </figcaption>
    </figure>
  )
}

/** A wide map shrinks to this scale. Beyond that, it scrolls. */
const minZoom = 0.75

function Canvas({ part, namespace, services, traffic, open }: Props & { part: Part }) {
  const isCompact = part.ids.length > maxDetailed
  const drawing = useMemo(() => draw(part, isCompact), [part.ids.join(), part.calls.map(keyOf).join()])
  const [pointed, point] = useState<string>()
  const [room, setRoom] = useState(Infinity)
  const frame = useRef<HTMLDivElement>(null)
  useLayoutEffect(() => {
    const measure = () => setRoom(frame.current?.clientWidth ?? Infinity)
    const observer = new ResizeObserver(measure)
    observer.observe(frame.current!)
    measure()
    return () => observer.disconnect()
  }, [])
  const zoom = Math.max(minZoom, Math.min(1, (room - 1) / drawing.width))
  const cause = drawing.boxes.find(b => services.get(b.id)?.role === 'cause')
  useLayoutEffect(() => {
    if (cause) frame.current!.scrollLeft = (cause.left + cause.width + 12) * zoom - room
  }, [cause?.id, cause?.left, room])

  const arrows = drawing.arrows
    .map(a => ({ ...a, waits: !!services.get(a.from)?.waitsFor?.includes(a.to), isPointed: pointed === a.from || pointed === a.to }))
    .sort((a, b) => Number(a.waits) - Number(b.waits)) // the path lies on top
  const calleesOf = (id: string) => part.calls.filter(c => c.from === id).map(c => nameIn(namespace, services.get(c.to)!))
  return (
    <div class="frame" ref={frame}>
      <div class={`canvas ${isCompact ? 'compact' : ''}`} role="group" aria-label={`Map of the calls in ${namespace}`} style={{ width: `${drawing.width}px`, height: `${drawing.height}px`, zoom: `${zoom}` }}>
        <svg width={drawing.width} height={drawing.height} aria-hidden="true">
          {['plain', 'waits'].map(kind => (
            <marker key={kind} id={`head-${kind}`} viewBox="0 0 8 8" refX="6" refY="4" markerUnits="userSpaceOnUse" markerWidth={kind === 'waits' ? 14 : 8} markerHeight={kind === 'waits' ? 14 : 8} orient="auto">
              <path d="M0 0 8 4 0 8z" />
            </marker>))}
          {arrows.map(a => <path key={keyOf(a)} d={a.path} class={`call ${a.waits ? 'waits' : a.isPointed ? 'pointed' : ''}`} marker-end={`url(#head-${a.waits ? 'waits' : 'plain'})`} />)}
        </svg>
        {drawing.boxes.map(box => {
          const s = services.get(box.id)
          if (!s) return <span key={box.id} class="box others" style={place(box)} title="Clients that Rollcall doesn't watch">other clients</span>
          const callees = calleesOf(s.id)
          const requests = traffic.requests.get(s.id)
          return (
            <button key={box.id} type="button" class={`box ${s.role ?? ''} ${s.namespace === namespace ? '' : 'foreign'}`} style={place(box)}
              title={`${s.namespace}/${s.name}: ${s.state ?? 'alive'}${callees.length ? `. Calls ${list(callees, 8)}` : ''}`} onClick={() => open(s.id)}
              onPointerEnter={() => point(s.id)} onPointerLeave={() => point(undefined)} onFocus={() => point(s.id)} onBlur={() => point(undefined)}>
              {s.role && <span class="tag">{s.role === 'waits' ? 'Waits' : 'Cause'}</span>}
              <strong><Sign level={levelOfService(s)} />{nameIn(namespace, s)}</strong>
              {isCompact ? requests && <MainFigure requests={requests} /> : <Figures service={s} requests={requests} />}
            </button>)
        })}
      </div>
    </div>
  )
}

const place = (b: Box) => ({ left: `${b.left}px`, top: `${b.top}px`, width: `${b.width}px`, height: `${b.height}px` })

/** A box of one line has room for one figure. Failures matter more than the rate. */
const MainFigure = ({ requests: r }: { requests: Requests }) => (
  <small title={`${rate(r)} req/s, ${failedShare(r)} failed, p90 ${percentile(r, r.p90Millis)}`}>
    {r.failed && 100 * r.failed >= r.ended ? <span class="bad">{failedShare(r)} failed</span> : `${rate(r)}/s`}
  </small>
)

function Figures({ service: s, requests: r }: { service: Service; requests: Requests | undefined }) {
  const pods = s.unreadable ? "Can't be read" : many(s.pods, 'pod')
  if (!r) return <><small>{pods}</small><small>{capitalize(s.state ?? 'alive')}</small></>
  if (!r.ended && !r.waiting) return <><small>{pods}</small><small>No requests</small></>
  return (
    <>
      <small><span>{rate(r)} req/s</span> {r.ended > 0 && <span class={r.failed ? 'bad' : ''}>{failedShare(r)} failed</span>}</small>
      <small><span class={s.role ? 'bad' : ''}>{r.p90Millis ? 'p90 ' : ''}{percentile(r, r.p90Millis)}</span> <span>{s.role && r.waiting ? `${r.waiting} waiting` : pods}</span></small>
    </>
  )
}

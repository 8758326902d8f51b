// A small line chart. Lines differ in their dashes, not only in colour.

import { count, time } from './text'

export interface Line { name: string; points: [at: number, value: number][] }

const width = 600
const height = 120

/** Draws lines from one time to another, in milliseconds. say formats a value. */
export function Chart({ label, lines, from, to, say = count }: { label: string; lines: Line[]; from: number; to: number; say?: (v: number) => string }) {
  const values = lines.flatMap(l => l.points.map(p => p[1]))
  if (values.length < 2) return <p class="quiet">There is nothing to draw yet.</p>
  const top = Math.max(...values) || 1
  const path = (l: Line) => 'M' + l.points.map(([at, v]) =>
    `${((at - from) / (to - from || 1) * width).toFixed(1)} ${(height - v / top * (height - 4)).toFixed(1)}`).join('L')
  const summary = lines.map(l => `${l.name}: ${l.points.length ? say(l.points.at(-1)![1]) : 'unknown'} at the end, ${say(Math.max(0, ...l.points.map(p => p[1])))} at most`).join('. ')
  return (
    <figure class="chart">
      <figcaption>
        {label}
        {lines.length > 1 && lines.map((l, i) =>
          <span key={l.name}><svg class={`line line${i}`} viewBox="0 0 24 4" aria-hidden="true"><path d="M0 2H24" /></svg>{l.name}</span>)}
        <span class="top">{say(top)}</span>
      </figcaption>
      <svg viewBox={`0 0 ${width} ${height}`} preserveAspectRatio="none" role="img" aria-label={summary}>
        {lines.map((l, i) => <path key={l.name} class={`line line${i}`} d={path(l)} />)}
      </svg>
      <p class="axis"><span>{time(from)}</span><span>{time(to)}</span></p>
    </figure>
  )
}

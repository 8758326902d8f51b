// Remembers how far each Failover was, to show how many clients leave and arrive per second.

import { useRef } from 'preact/hooks'
import type { Failover, Situation } from './api'
import { inProgress } from './failover'

/** How many clients the server still has, and how many have reached others, at one time. */
export interface Sample { at: number; here: number; moved: number }

const most = 300

/** Returns the samples of each Failover, by "namespace/name". They begin when the page first sees it. */
export function useSamples(now: Situation | undefined): Map<string, Sample[]> {
  const all = useRef(new Map<string, Sample[]>()).current
  const last = useRef<Situation | undefined>(undefined)
  if (now && now !== last.current) {
    last.current = now
    for (const f of now.failovers ?? []) if (inProgress(f) || all.has(key(f))) add(all, f, now)
  }
  return all
}

export const key = (f: Failover): string => `${f.metadata.namespace}/${f.metadata.name}`

function add(all: Map<string, Sample[]>, f: Failover, now: Situation) {
  const samples = all.get(key(f)) ?? []
  const name = `${f.metadata.namespace}/${f.spec.server}`
  const server = now.overviews.flatMap(o => o.servers).find(s => s.name === name)
  const here = server?.clients ?? samples.at(-1)?.here ?? 0 // no controller has answered
  samples.push({ at: Date.parse(now.at), here, moved: f.status?.moved ?? 0 })
  all.set(key(f), samples.slice(-most))
}

/** How much a value changes per second, between each two samples. */
export function rates(samples: Sample[], of: (s: Sample) => number): [at: number, value: number][] {
  return samples.slice(1).map((s, i) => {
    const before = samples[i]!
    return [s.at, Math.max(0, of(s) - of(before)) / Math.max(0.001, (s.at - before.at) / 1000)]
  })
}

// Keeps the calls between Services, and the sums of their requests, up to date.

import { useRef } from 'preact/hooks'
import { get, type Call, type CallGraph, type Requests } from './api'
import { keyOf } from './graph'
import { useLive } from './live'

/** How long a call stays after its last report. Rare calls would otherwise rearrange the map. */
const rememberMillis = 10 * 60_000

/** A controller must ask each node, so a large cluster is asked less often. */
const pauseAfter = (g: CallGraph | undefined): number => Math.max(3000, 100 * (g?.askedNodes ?? 0))

export interface Traffic { calls: Call[]; requests: Map<string, Requests>; notes: string[]; isLoading: boolean }

/** Old figures never stay if a request fails. The calls do. */
export function useTraffic(namespace: string): Traffic {
  const known = useRef(new Map<string, Call & { at: number }>()).current
  const requests = useRef(new Map<string, Requests>())
  const load = async () => {
    const graph = await get<CallGraph>('calls', { namespace })
    const at = performance.now()
    for (const c of graph.calls) known.set(keyOf(c), { ...c, at })
    for (const [key, c] of known) if (at - c.at > rememberMillis) known.delete(key)
    requests.current = new Map(Object.entries(graph.requests))
    return graph
  }
  const { data, fault } = useLive(load, namespace, pauseAfter)
  if (fault) requests.current = new Map()
  return { calls: [...known.values()], requests: requests.current, notes: fault ? [`No figures of Services: ${fault.message}`] : data?.notes ?? [], isLoading: !data && !fault }
}

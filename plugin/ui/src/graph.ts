// Which Services a map shows, and where.

import { Graph, layout, type EdgeLabel, type GraphLabel, type NodeLabel, type Point } from '@dagrejs/dagre'
import type { Call, Service } from './api'

/** The ID of all clients that Rollcall doesn't watch. */
export const outside = ''

/** A part of the cluster's calls. Both lists are sorted, so that the same part always gets the same layout. */
export interface Part { ids: string[]; calls: Call[] }

/** A map with more Services has boxes of one line, and shows only a fault's surroundings at first. */
export const maxDetailed = 20

/** A larger part is neither readable, nor laid out quickly. */
export const isDrawable = (p: Part): boolean => p.ids.length <= 160 && p.calls.length <= 400

export const keyOf = (c: Call): string => `${c.from} ${c.to}`

export const waitsOf = (services: Service[]): Call[] =>
  services.flatMap(s => (s.waitsFor ?? []).filter(to => to !== s.id).map(to => ({ from: s.id, to })))

function partOf(ids: Iterable<string>, calls: Call[]): Part {
  const byKey = new Map(calls.map(c => [keyOf(c), c]))
  return { ids: [...new Set([...ids, ...calls.flatMap(c => [c.from, c.to])])].sort(), calls: [...byKey.keys()].sort().map(key => byKey.get(key)!) }
}

/** The troubled Services of a namespace, and all chains of waits that lead to them or from them. */
export function faultsOf(namespace: string, services: Service[]): Part {
  const troubled = services.filter(s => s.namespace === namespace && s.role).map(s => s.id)
  const waits = waitsOf(services)
  const follow = (near: keyof Call, far: keyof Call): Call[] => {
    const reached = new Set(troubled)
    for (const id of reached) for (const w of waits) if (w[near] === id) reached.add(w[far])
    return waits.filter(w => reached.has(w[near]))
  }
  return partOf(troubled, [...follow('from', 'to'), ...follow('to', 'from')])
}

/** Adds the calls from and to some Services to a part. */
export function withCallsOf(ids: string[], part: Part, calls: Call[]): Part {
  const wanted = new Set(ids)
  return partOf(part.ids, [...part.calls, ...calls.filter(c => wanted.has(c.from) || wanted.has(c.to))])
}

export interface Box { id: string; left: number; top: number; width: number; height: number }

/** The boxes are in the order of reading: tier by tier, each from the top. */
export interface Drawing { width: number; height: number; boxes: Box[]; arrows: (Call & { path: string })[] }

/** Puts callers to the left of their callees. */
export function draw(part: Part, isCompact: boolean): Drawing {
  const graph = new Graph<GraphLabel, NodeLabel, EdgeLabel>()
  graph.setGraph({ rankdir: 'LR', nodesep: isCompact ? 8 : 22, edgesep: isCompact ? 2 : 8, ranksep: isCompact ? 64 : 44, marginx: 12, marginy: 20 })
  const node = (id: string) => `:${id}` // dagre takes no empty name
  for (const id of part.ids) graph.setNode(node(id), id === outside ? { width: 64, height: 44 } : { width: isCompact ? 170 : 188, height: isCompact ? 26 : 70 })
  for (const c of part.calls) graph.setEdge(node(c.from), node(c.to), {})
  layout(graph)
  const boxes = new Map(part.ids.map(id => {
    const { x, y, width, height } = graph.node(node(id))
    return [id, { id, left: x! - width / 2, top: y! - height / 2, width, height }]
  }))
  return {
    width: graph.graph().width!,
    height: graph.graph().height!,
    boxes: [...boxes.values()].sort((a, b) => a.left + a.width / 2 - b.left - b.width / 2 || a.top - b.top),
    arrows: part.calls.map(c => ({ ...c, path: pathOf(boxes.get(c.from)!, boxes.get(c.to)!, graph.edge(node(c.from), node(c.to)).points!) })),
  }
}

/**
 * Draws from the side of one box to the side of the other. dagre's points alternate between the gaps and the tiers. The
 * path crosses each tier level, in the lane that dagre has kept free, and bends only in the gaps.
 */
function pathOf(from: Box, to: Box, points: Point[]): string {
  const direction = Math.sign(to.left - from.left)
  const side = (b: Box, sign: number): Point => ({ x: b.left + b.width * (1 + sign) / 2, y: b.top + b.height / 2 + (direction < 0 ? b.height / 4 : 0) })
  const halfTier = direction * Math.max(from.width, to.width) / 2
  let at = side(from, direction)
  let path = `M${at.x} ${at.y}`
  const bendTo = (p: Point, levelUntil: number) => {
    path += `C${(at.x + p.x) / 2} ${at.y} ${(at.x + p.x) / 2} ${p.y} ${p.x} ${p.y}H${levelUntil}`
    at = { x: levelUntil, y: p.y }
  }
  for (const p of points.slice(1, -1).filter((_, i) => i % 2 === 1)) bendTo({ x: p.x - halfTier, y: p.y }, p.x + halfTier)
  const end = side(to, -direction)
  bendTo({ x: end.x - 12 * direction, y: end.y }, end.x - 3 * direction) // the arrowhead needs a level end
  return path
}

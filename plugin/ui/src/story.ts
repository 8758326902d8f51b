// What a recording tells, and how everything was at one time of it.

import type { Server } from './api'
import { split, stop } from './text'

export interface Story { began: string; ended: string; missing?: string; moments: Moment[]; faults: Fault[] }

/** Go writes empty lists as null. */
export const complete = (s: Story): Story => ({ ...s, moments: s.moments ?? [], faults: s.faults ?? [] })

export interface Fault {
  about: string
  node?: boolean
  began: string
  found: string
  ended?: string
  state: string
  message: string
  clients: number
  falseAlarm?: string
}

interface Moment {
  at: string
  presences?: { name: string; mode: string; stopped?: string; blocked?: string }[]
  servers?: { name: string; presence: string; node?: string; zone?: string; state: string; message?: string; clients: number; gone?: boolean }[]
  reports?: { server: string; observer: string; says: string; answerMillis?: number }[]
  failovers?: { name: string; server: string; state?: string; message?: string; finished?: boolean }[]
  effects?: { about: string; does: string; why?: string; error?: string }[]
}

/** One line of what happened. */
export interface Event { at: number; about: string; text: string; why: string; level: 'failed' | 'well' | 'idle' | 'act' }

/** Lists what happened, oldest first. */
export function eventsOf(story: Story): Event[] {
  const events: Event[] = []
  for (const f of story.faults) {
    events.push({ at: Date.parse(f.found), about: f.about, text: f.state, why: f.message, level: 'failed' })
    if (f.ended) events.push({ at: Date.parse(f.ended), about: f.about, text: 'No longer ' + f.state, why: f.falseAlarm ? `A false alarm: ${f.falseAlarm}` : '', level: 'well' })
  }
  const stopped = new Map<string, string>()
  const ended = new Map<string, string>() // the last text of each Failover, because an undo can follow its end
  for (const m of story.moments) {
    const at = Date.parse(m.at)
    for (const e of m.effects ?? []) events.push({ at, about: e.about, text: `Rollcall ${e.does}`, why: e.error ? `This failed: ${e.error}` : e.why ?? '', level: 'act' })
    for (const p of m.presences ?? []) {
      const was = stopped.get(p.name) ?? ''
      if (!was !== !p.stopped) events.push({ at, about: p.name, text: p.stopped ? 'Failover is stopped' : "Failover isn't stopped any more", why: p.stopped ?? '', level: 'idle' })
      stopped.set(p.name, p.stopped ?? '')
    }
    for (const f of m.failovers ?? []) {
      const text = `Failover ${split(f.name)[1]} ${f.state === 'Undone' ? 'was undone' : 'has ended'}`
      if (!f.finished || ended.get(f.name) === text) continue
      events.push({ at, about: f.server, text, why: f.message ?? '', level: 'act' })
      ended.set(f.name, text)
    }
  }
  return events.map(e => ({ ...e, why: e.why && stop(e.why) })).sort((a, b) => a.at - b.at)
}

/** Finds out how the servers were at any time. Moving forward is fast. */
export class Player {
  private next = 0
  private servers = new Map<string, Server>()
  private answers = new Map<string, Map<string, number>>()

  constructor(private readonly story: Story) {}

  at(time: number): Server[] {
    const { moments } = this.story
    if (this.next > 0 && Date.parse(moments[this.next - 1]!.at) > time) {
      this.next = 0
      this.servers.clear()
      this.answers.clear()
    }
    for (; this.next < moments.length && Date.parse(moments[this.next]!.at) <= time; this.next++) this.take(moments[this.next]!)
    return [...this.servers.values()].map(s => ({ ...s, answer: `${median([...this.answers.get(s.name)?.values() ?? []])}ms` }))
  }

  private take(m: Moment) {
    for (const s of m.servers ?? []) {
      const was = this.servers.get(s.name)
      if (s.gone) this.servers.delete(s.name)
      else this.servers.set(s.name, { ...s, since: was?.state === s.state ? was.since! : m.at, answer: '' })
    }
    for (const r of m.reports ?? []) {
      const of = this.answers.get(r.server) ?? new Map<string, number>()
      this.answers.set(r.server, of.set(r.observer, r.answerMillis ?? 0))
    }
  }
}

function median(all: number[]): number {
  const known = all.filter(n => n > 0).sort((a, b) => a - b)
  return known[Math.floor(known.length / 2)] ?? 0
}

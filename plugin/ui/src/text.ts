// Numbers and times for people.

const numbers = new Intl.NumberFormat('en')

export const count = (n: number): string => numbers.format(n)

/** "1 server", "1,000 servers". */
export const many = (n: number, word: string): string => `${count(n)} ${word}${n === 1 ? '' : 's'}`

/** How long a time span is, in its largest unit, as kubectl prints it. */
export function span(ms: number): string {
  const s = Math.max(0, Math.round(ms / 1000))
  if (s < 120) return `${s} s`
  if (s < 120 * 60) return `${Math.floor(s / 60)} min`
  if (s < 48 * 3600) return `${Math.floor(s / 3600)} h`
  return `${Math.floor(s / 86400)} days`
}

/** The milliseconds of a duration as Go prints it, such as 1m2.5s or 340µs. */
export function milliseconds(duration: string): number {
  const units: Record<string, number> = { h: 3600e3, m: 60e3, s: 1e3, ms: 1, µs: 1e-3, us: 1e-3, ns: 1e-6 }
  let sum = 0
  for (const [, n, unit] of duration.matchAll(/([\d.]+)(h|ms|m|s|µs|us|ns)/g)) sum += Number(n) * units[unit!]!
  return sum
}

/** An answer time, or "–" if it is unknown. */
export function took(ms: number): string {
  if (ms <= 0) return '–'
  if (ms < 1) return '< 1 ms'
  return ms < 1000 ? `${Math.round(ms)} ms` : `${(ms / 1000).toFixed(1)} s`
}

/** Reports whether a text has all words of a filter. */
export function matches(text: string, filter: string): boolean {
  const lower = text.toLowerCase()
  return filter.toLowerCase().split(/\s+/).every(w => lower.includes(w))
}

/** Splits NAMESPACE/NAME. */
export function split(key: string): [namespace: string, name: string] {
  const at = key.indexOf('/')
  return [key.slice(0, at), key.slice(at + 1)]
}

/** Splits a sentence from the command that it ends in. */
export function command(text: string): [sentence: string, command: string] {
  const at = text.lastIndexOf(': kubectl ')
  return at < 0 || text.includes('. ', at) ? [text, ''] : [text.slice(0, at + 1), text.slice(at + 2)]
}

const clock = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23' })

/** The time of day, in the reader's time zone. */
export const time = (ms: number): string => clock.format(ms)

const period = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'short', hourCycle: 'h23' })

/** The dates and times of a beginning and an end. */
export const between = (from: string, to: string): string => period.formatRange(Date.parse(from), Date.parse(to))

/** A date and its time of day. */
export const moment = (at: string): string => period.format(Date.parse(at))

/** Adds a full stop to a sentence that has none. */
export const stop = (s: string): string => /[.!?…]$/.test(s) ? s : s + '.'

export const capitalize = (s: string): string => s.charAt(0).toUpperCase() + s.slice(1)

const conjunction = new Intl.ListFormat('en-GB')

/** "a, b and c", or "a, b and 5 more" if there are more than most. */
export const list = (all: string[], most: number): string =>
  conjunction.format(all.length > most ? [...all.slice(0, most - 1), `${count(all.length - most + 1)} more`] : all)

/** The name of a Service, with its namespace if that is another. */
export const nameIn = (namespace: string, s: { namespace: string; name: string }): string => s.namespace === namespace ? s.name : `${s.namespace}/${s.name}`

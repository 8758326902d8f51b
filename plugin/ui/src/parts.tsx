// Small parts that all views use.

import type { ComponentChildren, JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { Action, Service } from './api'
import { command, count } from './text'

/** How bad a state is. Each level has a shape and a colour of its own. */
export type Level = 'failed' | 'suspect' | 'idle' | 'act' | 'well'

export function levelOf(state: string): Level {
  switch (state) {
    case 'Alive': return 'well'
    case 'Dead': case 'Overloaded': case 'Hung': return 'failed'
    case 'Left': return 'idle'
    default: return 'suspect'
  }
}

/** A cause has the sign of a failure, also if it is only slow, so that it differs from the Services that wait for it. */
export const levelOfService = (s: Service): Level => s.role === 'cause' ? 'failed' : s.role ? 'suspect' : s.state ? 'idle' : 'well'

const shapes: Record<Level, JSX.Element> = {
  well: <path d="M3 8.5 6.5 12 13 4.5" />,
  suspect: <path d="M8 2.5 14.5 13.5h-13zM8 6.5v3.2M8 11.6v.1" />,
  failed: <path d="M4 4l8 8M12 4l-8 8" />,
  idle: <path d="M5.5 4v8M10.5 4v8" />,
  act: <path d="M3 8h10M9 4l4 4-4 4" />,
}

/** A sign for a level. The text next to it says the same. */
export const Sign = ({ level }: { level: Level }) =>
  <svg class={`sign ${level}`} viewBox="0 0 16 16" aria-hidden="true">{shapes[level]}</svg>

export const State = ({ state }: { state: string }) =>
  <span class="state"><Sign level={levelOf(state)} />{state}</span>

/** A command with a button that copies it. children are more buttons. */
export function Command({ text, children }: { text: string; children?: ComponentChildren }) {
  const [said, say] = useState('Copy')
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text)
      say('Copied')
    } catch {
      say('Select the text to copy it')
    }
    setTimeout(() => say('Copy'), 2000)
  }
  return (
    <span class="command">
      <code tabIndex={0}>{text}</code>
      <button type="button" onClick={copy} aria-live="polite">{said}</button>
      {children}
    </span>
  )
}

/** A sentence. If it ends in a command, people can copy the command, and run it if the page can. */
export function Advice({ text, run }: { text: string; run: (a: Action) => void }) {
  const [sentence, line] = command(text)
  const action = parse(line)
  return (
    <>
      {sentence !== 'Run:' && sentence}
      {line && <Command text={line}>{action && <button type="button" onClick={() => run(action)}>Run …</button>}</Command>}
    </>
  )
}

/** Recognizes the commands that the page can run. Names are in lower case, and placeholders such as SERVICE aren't. */
function parse(line: string): Action | undefined {
  const m = /^kubectl presence (drain|pause|resume|adopt) (pod\/)?([a-z\d.-]+) -n ([a-z\d-]+)$/.exec(line)
  if (!m) return undefined
  const verb = m[1] as Action['verb']
  const kind = verb === 'adopt' ? 'service' : m[2] || verb === 'drain' ? 'pod' : 'presence'
  return { verb, kind, namespace: m[4]!, name: m[3]! }
}

/** A number with a bar that shows its share of a whole. */
export function Bar({ value, of, children }: { value: number; of: number; children?: ComponentChildren }) {
  const share = of > 0 ? Math.min(1, value / of) : 0
  return (
    <span class="bar">
      <span class="number">{count(value)}</span>
      <span class="track" aria-hidden="true"><span style={{ width: `${share * 100}%` }} /></span>
      {children}
    </span>
  )
}

export function groupBy<T>(all: T[], key: (t: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>()
  for (const t of all) groups.get(key(t))?.push(t) ?? groups.set(key(t), [t])
  return groups
}

const pageSize = 100

/** The rows of a long list that are shown: the first ones, and then a page at a time. The page stays fast with any number. */
export function usePages<T>(all: T[], first: number): [shown: T[], buttons: JSX.Element | null] {
  const [page, turn] = useState(-1)
  if (all.length <= first) return [all, null]
  if (page < 0) {
    return [all.slice(0, first), <p class="actions"><button type="button" onClick={() => turn(0)}>Show {all.length > pageSize ? 'more' : 'all'} of {count(all.length)}</button></p>]
  }
  const from = Math.min(page, Math.floor((all.length - 1) / pageSize)) * pageSize
  const to = Math.min(all.length, from + pageSize)
  return [all.slice(from, to), all.length <= pageSize ? null : (
    <p class="actions">
      <button type="button" disabled={from === 0} onClick={() => turn(page - 1)}>← Previous</button>
      <button type="button" disabled={to === all.length} onClick={() => turn(page + 1)}>Next →</button>
      <span class="quiet">{count(from + 1)} to {count(to)} of {count(all.length)}</span>
    </p>)]
}

// Keeps data up to date while somebody looks at it.

import { useEffect, useRef, useState } from 'preact/hooks'
import { Fault } from './api'

export interface Live<T> {
  /** The newest data. It stays when a request fails. */
  data?: T
  /** Why the last request failed. */
  fault?: Fault
  /** When data arrived, by the clock of performance.now. */
  at: number
  /** Asks again at once. */
  refresh: () => void
}

/** Loads data again and again, with a pause of the given milliseconds. It stops while the page is hidden. */
export function useLive<T>(load: () => Promise<T>, key: string, pause: number | ((last: T | undefined) => number)): Live<T> {
  const [state, setState] = useState<{ key: string; data?: T; fault?: Fault; at: number }>({ key, at: 0 })
  const again = useRef(() => {})
  useEffect(() => {
    let ended = false
    let timer = 0
    let busy = false
    let data: T | undefined
    const next = async () => {
      clearTimeout(timer)
      if (busy || document.hidden) return
      busy = true
      try {
        data = await load()
        if (!ended) setState({ key, data, at: performance.now() })
      } catch (e) {
        const fault = e instanceof Fault ? e : new Fault(String(e), false)
        if (!ended) setState(s => ({ ...(s.key === key ? s : { at: 0 }), key, fault }))
      }
      busy = false
      if (!ended) timer = setTimeout(next, typeof pause === 'number' ? pause : pause(data))
    }
    again.current = next
    document.addEventListener('visibilitychange', next)
    void next()
    return () => {
      ended = true
      clearTimeout(timer)
      document.removeEventListener('visibilitychange', next)
    }
  }, [key, pause])
  const current = state.key === key ? state : { at: 0 }
  return { ...current, refresh: () => again.current() }
}

/** The current part of the address after #. */
export function useRoute(): string {
  const [route, setRoute] = useState(location.hash)
  useEffect(() => {
    const changed = () => setRoute(location.hash)
    addEventListener('hashchange', changed)
    return () => removeEventListener('hashchange', changed)
  }, [])
  return route
}

/** The namespace that the user has chosen, or ''. It is in the query of the address, which the links of the page keep. */
export function useNamespace(): [string, (namespace: string) => void] {
  const read = () => new URLSearchParams(location.search).get('namespace') ?? ''
  const [namespace, setNamespace] = useState(read)
  useEffect(() => {
    const changed = () => setNamespace(read())
    addEventListener('popstate', changed)
    return () => removeEventListener('popstate', changed)
  }, [])
  return [namespace, chosen => {
    setQuery('namespace', chosen)
    setNamespace(chosen)
  }]
}

/** Changes a parameter of the address. An empty value removes it. */
export function setQuery(name: string, value: string) {
  const address = new URL(location.href)
  if (value) address.searchParams.set(name, value)
  else address.searchParams.delete(name)
  history.replaceState(null, '', address)
}

// The page of `kubectl presence ui`.

import { render, type ComponentChildren } from 'preact'
import { useEffect, useErrorBoundary, useRef, useState } from 'preact/hooks'
import { get, type Action, type Situation } from './api'
import { Confirm } from './confirm'
import { Failover } from './failover'
import { Hangs } from './hangs'
import { History } from './history'
import { setQuery, useLive, useRoute } from './live'
import { Now } from './now'
import { useSamples } from './samples'
import { Server } from './server'
import { span } from './text'

function Page() {
  const route = useRoute()
  const now = useLive(() => get<Situation>('now'), 'now', 1500)
  const samples = useSamples(now.data)
  const [action, run] = useState<Action>()
  const main = useRef<HTMLElement>(null)
  useEffect(() => {
    if (!route) return
    scrollTo(0, 0)
    main.current?.querySelector('h1')?.focus({ preventScroll: true }) // so that screen readers read the new view
  }, [route])

  const [, view, ...rest] = route.split('/')
  const file = now.data?.recording ?? ''
  const name = rest.join('/')
  return (
    <>
      <a class="skip" href="#main" onClick={e => { e.preventDefault(); main.current?.focus() }}>Skip to the content</a>
      <nav>
        <strong>Rollcall</strong>
        {now.data && !file && <>
          <a href="#/" aria-current={view ? undefined : 'page'}>Now</a>
          <a href="#/hangs" aria-current={view === 'hangs' ? 'page' : undefined}>Hangs</a>
          <a href="#/history" aria-current={view === 'history' ? 'page' : undefined}>The last hour</a>
        </>}
        <span class="cluster">{now.data?.cluster}</span>
        {!file && view !== 'history' && <Age at={now.at} late={!!now.fault} />}
      </nav>
      <main id="main" ref={main} tabIndex={-1}>
        {now.fault && <p class="notice" role="alert">{now.fault.message}{now.data && ' Below is the last known state.'}</p>}
        <View key={route}>{now.data && (file || view === 'history') ? <History file={file} />
          : view === 'hangs' ? <Hangs run={run} />
          : view === 'server' ? <Server name={name} services={now.data?.services ?? []} run={run} />
          : now.data && view === 'failover' ? <Failover name={name} now={now.data} samples={samples} run={run} />
          : now.data ? <Now now={now.data} isOld={!!now.fault} run={run} />
          : !now.fault && <p class="quiet">Loading …</p>}</View>
      </main>
      {action && <Confirm action={action} done={() => { run(undefined); now.refresh() }} />}
    </>
  )
}

/** Says so if a view fails, so that the rest of the page still works. */
function View({ children }: { children: ComponentChildren }) {
  const [error] = useErrorBoundary()
  return error ? <p class="notice" role="alert">This view has failed ({String(error)}). In a terminal, kubectl get presence -A shows the state.</p> : <>{children}</>
}

/** How old the state is. It only says so when that matters. */
function Age({ at, late }: { at: number; late: boolean }) {
  const [, tick] = useState(0)
  useEffect(() => {
    const timer = setInterval(() => tick(n => n + 1), 1000)
    return () => clearInterval(timer)
  }, [])
  if (!at) return null
  const age = performance.now() - at
  return <span class="age">{late || age > 10_000 ? `${span(age)} old` : 'Live'}</span>
}

// The address with the token would let others in, for example if somebody shares it.
setQuery('token', '')
render(<Page />, document.body)

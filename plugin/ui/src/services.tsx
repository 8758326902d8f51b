// The Services of one namespace: their map, and a table in which the pods open below their Service.

import { Fragment } from 'preact'
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import type { Concern, Server, Service } from './api'
import { useTraffic } from './calls'
import { ServiceMap } from './map'
import { groupBy, levelOfService, Sign, usePages } from './parts'
import { RequestCells, RequestHeaders } from './requests'
import { describe, ServerTable } from './servers'
import { capitalize, count, matches, nameIn } from './text'

const rank = (s: Service): number => s.role === 'cause' ? Number(s.level !== 'failed') : s.role ? 2 : 3

/** Puts api-2 before api-10. */
const byName = new Intl.Collator('en', { numeric: true })

interface Props { services: Service[]; servers: Server[]; urgent: Concern[]; at: string; chosen: string; choose: (namespace: string) => void }

export function Services({ services, servers, urgent, at, chosen, choose }: Props) {
  const byID = useMemo(() => new Map(services.map(s => [s.id, s])), [services])
  const byNamespace = useMemo(() => groupBy(services.filter(s => !s.unreadable).sort((a, b) => rank(a) - rank(b) || byName.compare(a.name, b.name)), s => s.namespace), [services])
  const podsByID = useMemo(() => groupBy(servers, s => s.presence), [servers])

  // Until the user chooses a namespace, the page follows the worst fault, and stays there when it ends.
  const last = useRef<string | undefined>(undefined)
  const troubled = urgent.flatMap(c => [c.presence, ...c.sufferers ?? []]).map(id => byID.get(id)?.namespace)
  const largest = [...byNamespace].sort((a, b) => b[1].length - a[1].length)[0]?.[0]
  const namespace = last.current = [chosen, ...troubled, last.current, largest].find(n => n && byNamespace.has(n)) ?? ''
  const traffic = useTraffic(namespace)

  const [filter, setFilter] = useState('')
  const podsOf = (s: Service) => (podsByID.get(s.id) ?? []).filter(pod => matches(`${s.namespace}/${s.name} ${describe(pod)}`, filter))
  const isNamed = (s: Service) => matches(`${s.namespace}/${s.name}`, filter)
  const found = filter.trim() ? [...byNamespace.values()].flat().filter(s => isNamed(s) || podsOf(s).length) : undefined
  const listed = found ?? byNamespace.get(namespace) ?? []

  const [toggled, setToggled] = useState(new Map<string, boolean>())
  const toggle = (id: string, isOpen: boolean) => setToggled(new Map(toggled).set(id, isOpen))
  const opensItself = (s: Service, i: number) => listed.length === 1 || i < 3 && (found ? !isNamed(s) : s.role === 'cause')
  const [picked, pick] = useState<{ id: string }>()
  const [firstRows, more] = usePages(listed, 20)
  const shown = [...firstRows, ...listed.filter(s => s.id === picked?.id && !firstRows.includes(s))]
  useEffect(() => { if (picked) document.getElementById(`row-${picked.id}`)?.focus() }, [picked])
  const open = (id: string) => {
    const s = byID.get(id)!
    if (s.unreadable) return
    if (!listed.includes(s)) {
      setFilter('')
      choose(s.namespace)
    }
    toggle(id, true)
    pick({ id })
  }

  const hasFigures = traffic.requests.size > 0
  return (
    <section class="services">
      <div class="title">
        <h2 id="services">Services in {byNamespace.size > 1 ? <span class="hidden">{namespace}</span> : namespace}</h2>
        {byNamespace.size > 1 && <Namespaces all={byNamespace} current={namespace} choose={n => { choose(n); setFilter('') }} />}
        {Math.max(services.length, servers.length) > 10 &&
          <input type="search" placeholder="Service, pod, state, zone or node" aria-label="Filter the Services of all namespaces" value={filter} onInput={e => setFilter(e.currentTarget.value)} />}
      </div>
      <ServiceMap key={namespace} namespace={namespace} services={byID} traffic={traffic} found={found?.map(s => s.id)} open={open} knowsPods={servers.length > 0} />
      {traffic.notes.map(n => <p class="footnote" key={n}>{n}</p>)}
      <table aria-labelledby="services">
        <thead><tr><th scope="col">Service</th><th scope="col">State</th><th scope="col" class="number">Pods</th>{hasFigures && <RequestHeaders />}</tr></thead>
        <tbody>
          {shown.map((s, i) => {
            const isOpen = toggled.get(s.id) ?? opensItself(s, i)
            const requests = traffic.requests.get(s.id)
            return (
              <Fragment key={s.id}>
                <tr>
                  <th scope="row"><button type="button" class="opener" id={`row-${s.id}`} aria-expanded={isOpen} onClick={() => toggle(s.id, !isOpen)}>{nameIn(namespace, s)}</button></th>
                  <td><Sign level={levelOfService(s)} />{s.role === 'cause' ? <strong>Cause: {s.state}</strong> : capitalize(s.state ?? 'alive')}</td>
                  <td class="number">{count(s.pods)}</td>
                  {requests ? <RequestCells of={requests} /> : hasFigures && <td class="wide" colSpan={4} />}
                </tr>
                {isOpen && <tr class="pods"><td colSpan={hasFigures ? 7 : 3}><Pods service={s} servers={podsOf(s)} at={at} /></td></tr>}
              </Fragment>)
          })}
        </tbody>
      </table>
      {listed.length === 0 && <p>No Service or pod matches "{filter}".</p>}
      {more}
      {hasFigures &&
        <p class="wide footnote">
          These are the requests of the last 10 s, without probes. p50 and p90 estimate how soon 50&nbsp;% and 90&nbsp;% of them got an answer. For a Service, they are those of its slowest pod.
        </p>}
    </section>
  )
}

const maxNamespaceButtons = 5

/** Lets the user choose a namespace. The first Service of each is its worst. */
function Namespaces({ all, current, choose }: { all: Map<string, Service[]>; current: string; choose: (namespace: string) => void }) {
  const names = [...all.keys()].sort()
  const worst = (n: string) => all.get(n)![0]!
  if (names.length > maxNamespaceButtons) {
    return (
      <select class="namespaces" aria-label="Namespace" value={current} onChange={e => choose(e.currentTarget.value)}>
        {[...all.keys()].map(n => <option key={n} value={n}>{n}{worst(n).role && ' (has trouble)'}</option>)}
      </select>)
  }
  return (
    <span class="actions namespaces" role="group" aria-label="Namespace">
      {names.map(n => (
        <button key={n} type="button" aria-pressed={n === current} onClick={() => choose(n)}>
          {worst(n).role && <Sign level={levelOfService(worst(n))} />}{n}{worst(n).role && <span class="hidden"> has trouble</span>}
        </button>))}
    </span>
  )
}

/** Without an answer of the controller, only the pods in the Presence's status are known. */
function Pods({ service: s, servers, at }: { service: Service; servers: Server[]; at: string }) {
  if (servers.length) return <ServerTable servers={servers} at={at} label={`Pods of ${s.name}`} troubles={s.remarks ?? {}} />
  return (
    <>
      <ul>{Object.entries(s.remarks ?? {}).map(([pod, remark]) => <li key={pod}><a href={`#/server/${s.namespace}/${pod}`}>{pod}</a> {remark}</li>)}</ul>
      <p class="quiet">{s.pods ? "Only the controller knows the healthy pods, and the page can't ask it." : 'It has no pods.'}</p>
    </>
  )
}

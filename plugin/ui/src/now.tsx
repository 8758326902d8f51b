// What is wrong, what Rollcall does about it, and what to do. Then all Services and nodes.

import { useMemo, useState } from 'preact/hooks'
import type { Action, Concern, Failover, Member, Presence, Server, Situation, Zone } from './api'
import { inProgress } from './failover'
import { useNamespace } from './live'
import { Advice, Command, groupBy, levelOf, Sign, usePages, type Level } from './parts'
import { Services } from './services'
import { count, list, many, matches, nameIn, span, split, stop } from './text'

type Run = (a: Action) => void

/** The main view. isOld is true while the cluster can't be read. */
export function Now({ now, isOld, run }: { now: Situation; isOld: boolean; run: Run }) {
  const servers = useMemo(() => now.overviews.flatMap(o => o.servers), [now.overviews])
  const zones = useMemo(() => merge(now.overviews.flatMap(o => o.zones)), [now.overviews])
  const [namespace, choose] = useNamespace()
  const isHere = (c: Concern) => !namespace || c.nodes || [c.presence, ...c.sufferers ?? []].some(id => split(id)[0] === namespace)
  const urgent = now.concerns.filter(c => c.level !== 'idle')
  const here = urgent.filter(isHere)
  const further = urgent.filter(c => c !== here[0])
  const idle = now.concerns.filter(c => c.level === 'idle' && isHere(c))
  const moving = (now.failovers ?? []).filter(inProgress)
  const others = moving.filter(f => !urgent.some(c => concerns(c, f)))
  const [furtherShown, moreFurther] = usePages(further, 5)
  const [idleShown, moreIdle] = usePages([...groupBy(idle, c => `${c.reason ?? c.what} ${c.does}`)], 5)
  const problem = (c: Concern) => <Problem key={c.presence} concern={c} run={run} at={now.at} moving={moving.filter(f => concerns(c, f))} />
  return (
    <>
      {namespace && <p class="back"><button type="button" onClick={() => choose('')}>← All namespaces</button></p>}
      <Headline now={now} isOld={isOld} namespace={namespace} urgent={here} idle={idle} servers={servers} zones={zones} />
      {here[0] && problem(here[0])}
      {further.length > 0 &&
        <section class="further">
          <h2>{here[0] ? many(further.length, 'more problem') : `${many(further.length, 'problem')} in other namespaces`}</h2>
          {furtherShown.map(c => (
            <details key={c.presence}>
              <summary><Sign level={c.level} />{c.what} <span class="quiet">{suffering(c, now)}</span></summary>
              {problem(c)}
            </details>))}
          {moreFurther}
        </section>}
      {others.length > 0 &&
        <section>
          <h2>Clients on the move</h2>
          <ul class="rows">{others.map(f => <Progress key={f.metadata.namespace + f.metadata.name} failover={f} />)}</ul>
        </section>}
      {now.missing.map(m => <p class="notice" key={m}>{m}</p>)}
      {!!now.services?.length && <Services key="services" services={now.services} servers={servers} urgent={urgent} at={now.at} chosen={namespace} choose={choose} />}
      {idle.length > 0 &&
        <section>
          <h2>What keeps Rollcall from acting</h2>
          <ul class="idle">{idleShown.map(([key, alike]) => <Idle key={key} alike={alike} run={run} />)}</ul>
          {moreIdle}
        </section>}
      {zones.length > 0 && <Zones zones={zones} at={now.at} />}
      {!!now.presences?.length && <Presences all={now.presences} run={run} />}
    </>
  )
}

/** The name of a Presence's Service, with its namespace unless that is the given one. */
function titleOf(presence: string, now: Situation, namespace: string): string {
  const service = now.services?.find(s => s.id === presence)
  return service ? nameIn(namespace, service) : presence
}

/** Says which Services wait for the pods of a concern, or returns ''. */
function suffering(c: Concern, now: Situation): string {
  const names = (c.sufferers ?? []).map(id => titleOf(id, now, split(c.presence)[0]))
  return names.length ? `${list(names, 4)} ${names.length === 1 ? 'suffers' : 'suffer'} from it` : ''
}

/** Joins the zones that several installations report. */
function merge(all: Zone[]): Zone[] {
  const zones = new Map<string, Zone>()
  for (const z of all) if (!zones.has(z.name)) zones.set(z.name, z)
  return [...zones.values()]
}

interface HeadlineProps { now: Situation; isOld: boolean; namespace: string; urgent: Concern[]; idle: Concern[]; servers: Server[]; zones: Zone[] }

/** Sums up a namespace, or all if that is ''. */
function Headline({ now, isOld, namespace, urgent, idle, servers: allServers, zones }: HeadlineProps) {
  const isHere = (key: string) => !namespace || split(key)[0] === namespace
  const servers = allServers.filter(s => isHere(s.name))
  const ownServices = (now.services ?? []).filter(s => isHere(s.id))
  const isAlive = namespace ? !now.missing.length && ownServices.every(s => s.state !== 'unknown') : now.alive
  const where = namespace && ` in ${namespace}`
  const out = servers.filter(s => s.out).length
  const nodes = namespace ? 0 : zones.reduce((n, z) => n + z.nodes, 0)
  const clients = servers.reduce((n, s) => n + s.clients, 0)
  const services = ownServices.length
  const watched = list([services > 1 && many(services, 'Service'), servers.length > 0 && many(servers.length, 'server'), nodes > 0 && many(nodes, 'node')].filter(s => s !== false), 3)
  const facts = watched && `Rollcall watches ${watched}. ${clients > 0 ? `${many(clients, 'client')} ${clients === 1 ? 'is' : 'are'} connected.` : ''}`
  const dead = zones.flatMap(z => z.notAlive ?? []).filter(m => levelOf(m.state) === 'failed').length // perhaps no Presence selects them
  const advising = (now.presences ?? []).filter(p => isHere(`${p.metadata.namespace}/`) && isDerived(p) && p.status?.mode === 'Advise' && p.status.counts?.members).length
  let level: Level = 'idle'
  let text = 'The state is unknown'
  if (urgent.length > 0) [level, text] = [urgent[0]!.level, urgent[0]!.what]
  else if (dead > 0) [level, text] = ['failed', `${many(dead, 'node')} ${dead === 1 ? 'is' : 'are'} dead`]
  else if (isOld) level = 'suspect'
  else if (now.presences?.length === 0) text = 'There is no Presence yet'
  else if (namespace && now.presences && !services) text = `Rollcall watches no pod${where}`
  else if (isAlive && out > 0) text = `${many(out, 'pod')}${where} ${out === 1 ? 'is' : 'are'} out of service`
  else if (isAlive) [level, text] = ['well', `Everything${where} is alive`]
  else if (now.presences) [level, text] = ['suspect', `Nothing${where} is known to have failed`]
  return (
    <header class="headline" aria-live="polite">
      <h1 tabIndex={-1}><Sign level={level} />{text}</h1>
      {urgent[0]?.sufferers && <p class="big">{suffering(urgent[0], now)}.</p>}
      {urgent.length === 0 && <p>{facts} {!!now.presences?.length && !isAlive && 'Part of the state is unknown or old. The reasons are below.'} {idle.length > 0 && "Rollcall wouldn't act on every failure."}</p>}
      {urgent.length === 0 && (advising > 0 || now.hangs > 0) &&
        <p>{advising > 0 && `For ${many(advising, 'Service')}, Rollcall only says what it would do.`} {now.hangs > 0 && <a href="#/hangs">See {many(now.hangs, 'hang')}</a>}</p>}
      {now.presences?.length === 0 && <><p>Create one that selects your servers. Rollcall then moves their clients when a server fails. This explains the fields:</p><Command text="kubectl explain presence.spec.servers" /></>}
    </header>
  )
}

/** Reports whether a Failover moves clients of a member that a concern is about. */
const concerns = (c: Concern, f: Failover): boolean =>
  c.presence === `${f.metadata.namespace}/${f.spec.presence}` && !!c.members?.some(m => m.name === f.spec.server)

/** One problem with three answers. The headline, or the summary above it, names it. */
function Problem({ concern: c, run, at, moving }: { concern: Concern; run: Run; at: string; moving: Failover[] }) {
  const members = c.members ?? []
  const [shown, more] = usePages(members, 5)
  const link = (m: Member) => c.nodes ? undefined : `#/server/${split(c.presence)[0]}/${m.name}`
  return (
    <article class="problem">
      {members.length === 1 &&
        <p class="evidence"><Evidence member={members[0]!} at={at} /> {link(members[0]!) && <a href={link(members[0]!)}>See the evidence</a>}</p>}
      {c.evidence && <p class="evidence">{c.evidence}</p>}
      <dl class="answers">
        {(c.does || moving.length > 0) && <>
          <dt>What Rollcall does</dt>
          <dd><Advice text={c.does} run={run} />{moving.length > 0 && <ul class="rows">{moving.map(f => <Progress key={f.metadata.name} failover={f} />)}</ul>}</dd>
        </>}
        <dt>What you can do</dt>
        <dd>{c.todo ? <Advice text={c.todo} run={run} /> : 'Nothing now.'}</dd>
      </dl>
      {members.length > 1 && <ul class="members">{shown.map(m => <Ailing key={m.name} member={m} at={at} link={link(m)} />)}</ul>}
      {members.length > 1 && more}
    </article>
  )
}

const Evidence = ({ member: m, at }: { member: Member; at: string }) => (
  <>{m.state}{m.since && ` for ${span(Date.parse(at) - Date.parse(m.since))}`}{m.message && `: ${stop(m.message)}`}</>
)

const Ailing = ({ member: m, at, link }: { member: Member; at: string; link: string | undefined }) => (
  <li><Sign level={levelOf(m.state)} /><strong>{link ? <a href={link}>{m.name}</a> : m.name}</strong> <span class="quiet"><Evidence member={m} at={at} /></span></li>
)

/** One paragraph for all Presences with the same obstacle. Those with another text, such as their own command, open below. */
function Idle({ alike, run }: { alike: Concern[]; run: Run }) {
  const variants = [...groupBy(alike, c => c.what + c.todo).values()]
  const [shown, more] = usePages(variants.slice(1), 20)
  const names = (all: Concern[]) => list(all.map(c => c.presence), 6)
  const paragraph = ([c]: Concern[]) => <p>{c!.what} {c!.does} {c!.todo && <Advice text={c!.todo} run={run} />}</p>
  return (
    <li>
      <h3><Sign level="idle" />{names(variants[0]!)}</h3>
      {paragraph(variants[0]!)}
      {variants.length > 1 &&
        <details>
          <summary>Likewise {names(variants.slice(1).flat())}</summary>
          <ul class="idle">{shown.map(v => <li key={v[0]!.presence}><h3>{names(v)}</h3>{paragraph(v)}</li>)}</ul>
          {more}
        </details>}
    </li>
  )
}

export function Progress({ failover: f }: { failover: Failover }) {
  const { namespace, name } = f.metadata
  const moved = f.status?.moved ?? 0
  const all = moved + (f.status?.pending ?? 0) + (f.status?.lost ?? 0)
  const title = <><a href={`#/failover/${namespace}/${name}`}>{f.spec.server}</a> <span class="quiet">{f.spec.reason}</span></>
  if (f.spec.scope === 'Node') return <li>{title}<span>{many(moved, 'connection')} closed</span></li>
  return (
    <li>
      {title}
      <progress value={moved} max={all || 1} aria-label={`Clients of ${f.spec.server} that have moved`} />
      <span>{all ? `${count(moved)} of ${many(all, 'client')}` : 'not counted yet'}</span>
    </li>
  )
}

const Zones = ({ zones, at }: { zones: Zone[]; at: string }) => (
  <section>
    <h2>Nodes by zone</h2>
    <ul class="zones">{zones.map(z => <OneZone key={z.name} zone={z} at={at} />)}</ul>
  </section>
)

function OneZone({ zone: z, at }: { zone: Zone; at: string }) {
  const ailing = z.notAlive ?? []
  const [shown, more] = usePages(ailing, 5)
  return (
    <li>
      <h3>{z.name || 'No zone'}</h3>
      <p><Sign level={ailing.some(m => levelOf(m.state) === 'failed') ? 'failed' : ailing.length ? 'suspect' : 'well'} />
        {ailing.length ? `${count(z.nodes - ailing.length)} of ${many(z.nodes, 'node')} alive` : `${many(z.nodes, 'node')} alive`}</p>
      {ailing.length > 0 && <ul class="members">{shown.map(m => <Ailing key={m.name} member={m} at={at} link={undefined} />)}</ul>}
      {more}
    </li>
  )
}

export const isPaused = (p: Presence): boolean => 'rollcall.dev/paused' in (p.metadata.annotations ?? {})

/** Reports whether Rollcall has created a Presence for a Service. */
const isDerived = (p: Presence): boolean => p.metadata.labels?.['rollcall.dev/derived'] === 'true'

const modeOf = (p: Presence): string => isPaused(p) ? 'Paused' : p.status?.mode ?? '–'

/** The table of all Presences. Those that users have written come first. */
function Presences({ all, run }: { all: Presence[]; run: Run }) {
  const [filter, setFilter] = useState('')
  const found = useMemo(() => all
    .filter(p => matches(`${p.metadata.namespace}/${p.metadata.name} ${modeOf(p)}`, filter))
    .sort((a, b) => Number(isDerived(a)) - Number(isDerived(b))), [all, filter])
  const [shown, more] = usePages(found, 20)
  return (
    <section>
      <div class="title">
        <h2 id="presences">Presences</h2>
        {all.length > 10 &&
          <input type="search" placeholder="Name, namespace or mode" aria-label="Filter the Presences" value={filter} onInput={e => setFilter(e.currentTarget.value)} />}
      </div>
      {all.some(isDerived) && <p class="quiet">The label rollcall.dev/mode of a Service, or of its namespace, sets the mode of its derived Presence.</p>}
      <table aria-labelledby="presences">
        <thead><tr><th scope="col">Presence</th><th scope="col">Watches</th><th scope="col" class="wide">Mode</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
        <tbody>
          {shown.map(p => {
            const { namespace, name } = p.metadata
            const counts = p.status?.counts
            return (
              <tr key={`${namespace}/${name}`}>
                <th scope="row">{name} <span class="quiet">{namespace}</span></th>
                <td>{counts ? many(counts.members, (p.status?.subject ?? 'members').toLowerCase().replace(/s$/, '')) : '–'}</td>
                <td class="wide">{modeOf(p)}</td>
                <td class="number">{!p.spec.clients && <button type="button" onClick={() => run({ verb: isPaused(p) ? 'resume' : 'pause', kind: 'presence', namespace, name })}>{isPaused(p) ? 'Resume' : 'Pause'} …</button>}</td>
              </tr>)
          })}
        </tbody>
      </table>
      {found.length === 0 && <p>No Presence matches "{filter}".</p>}
      {more}
    </section>
  )
}

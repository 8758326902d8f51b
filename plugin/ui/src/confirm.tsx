// Asks before an action, runs it, and shows its output.

import { useEffect, useRef, useState } from 'preact/hooks'
import { act, get, type Action, type Preview } from './api'
import { Command } from './parts'

const titles: Record<Action['verb'], string> = { drain: 'Drain', undrain: 'End the drain', pause: 'Pause', resume: 'Resume', adopt: 'Adopt' }

export function Confirm({ action, done }: { action: Action; done: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null)
  const [preview, setPreview] = useState<Preview>()
  const [fault, setFault] = useState('')
  const [output, setOutput] = useState<string>()
  const [running, setRunning] = useState(false)
  useEffect(() => {
    dialog.current!.showModal()
    get<Preview>('preview', { ...action }).then(setPreview, (e: Error) => setFault(e.message))
  }, [])
  const start = async () => {
    setRunning(true)
    setOutput('')
    try {
      await act(action, text => setOutput(o => (o ?? '') + text))
    } catch (e) {
      setFault((e as Error).message)
    }
    setRunning(false)
  }
  const title = `${titles[action.verb]} ${action.name}`
  const began = output !== undefined
  return (
    <dialog ref={dialog} aria-labelledby="question" onClose={done}>
      <h2 id="question">{title}{!began && '?'}</h2>
      {!preview && !fault && <p class="quiet">Checking …</p>}
      {preview && !began && <ul class="happens">{preview.happens.map(s => <li key={s}>{s}</li>)}</ul>}
      {preview?.changes && !began && <pre tabIndex={0}>{preview.changes}</pre>}
      {preview && !began && <><p class="quiet">The same in a terminal:</p><Command text={preview.command} /></>}
      <div role="status">
        {output && <pre tabIndex={0}>{output}</pre>}
        {running && <p class="quiet">Running …</p>}
      </div>
      {fault && <p class="notice" role="alert">{fault}</p>}
      <p class="actions">
        <button type="button" onClick={() => dialog.current!.close()}>{began || fault ? 'Close' : 'Cancel'}</button>
        {preview && !began && <button type="button" class="primary" onClick={start}>{title}</button>}
      </p>
    </dialog>
  )
}

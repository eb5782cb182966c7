// Edits an object's YAML. The agent reads the text, places the errors and makes the diff.
import { ActionDialog, STAY, targetOf, verbPath } from "./action-dialog.js";
import { request } from "./api.js";
import { ErrorNote, Loading, html, useEffect, useRef, useState } from "./lib.js";

/** Unsaved texts by their object's path. They outlast the dialog, but not the page. */
const drafts = new Map();
addEventListener("beforeunload", (event) => drafts.size && event.preventDefault());

export default function Edit({ object, onClose }) {
  const isSecret = object.kind === "Secret";
  const path = `${verbPath("edit", object)}?reveal=${isSecret}`;
  const [asked, setAsked] = useState(!isSecret);
  const [draft, setDraft] = useState(drafts.get(path)); // { base, text }
  const [answer, setAnswer] = useState({}); // The agent's last answer, and the text that it is `about`.
  const { errors, newer, diff, warnings, failure } = answer;
  const changed = draft && draft.text !== draft.base;

  function change(next) {
    setDraft(next);
    if (next && next.text !== next.base) drafts.set(path, next);
    else drafts.delete(path);
  }
  useEffect(() => {
    if (!asked || draft) return;
    setAnswer({});
    request("GET", path).then(({ text }) => change({ base: text, text }), (failure) => setAnswer({ failure }));
  }, [asked, !draft]);

  async function act() {
    if (!asked) {
      setAsked(true);
      return STAY;
    }
    const sent = newer ? { base: newer.base, text: newer.text } : draft;
    const saves = diff?.length > 0;
    const got = await request("POST", saves ? path : `${path}&dryRun=All`, sent);
    if (saves && got.diff) return void drafts.delete(path);
    change(sent);
    setAnswer({ ...got, about: sent.text });
    return STAY;
  }

  function body() {
    if (!asked) return html`<p>The text of a Secret has its values. They reach this browser only if you go on.</p>`;
    if (!draft) return failure ? html`<${ErrorNote} error=${failure} />` : html`<${Loading} />`;
    if (newer) {
      return html`<p class="notice warn" role="alert"><strong>Somebody else changed this ${object.kind} while you were
        editing it, so nothing was saved.</strong> Their changes are below. If you merge, yours win where both changed a field.</p>
        <${Diff} lines=${newer.diff} label="Their changes" />`;
    }
    if (diff?.length) {
      return html`<p role="status">Saving makes these changes:</p><${Diff} lines=${diff} label="Changes" />
        ${warnings.map((text) => html`<p class="notice warn">${text}</p>`)}`;
    }
    return html`
      ${isSecret && html`<p class="muted">The values under <code>data</code> are base64. Write plain text under <code>stringData</code>.</p>`}
      <${Editor} text=${draft.text} errors=${errors ?? []} about=${answer.about} onInput=${(text) => change({ ...draft, text })} />
      ${diff && answer.about === draft.text && html`<p class="notice" role="status">This text changes nothing in the object.</p>`}`;
  }

  const reviewing = newer || diff?.length > 0;
  const other = (label, onClick) => html`<button type="button" class="other" onClick=${onClick}>${label}</button>`;
  return html`<${ActionDialog} title="Edit ${object.kind} ${object.metadata.name}" wide=${asked} act=${act} onClose=${onClose}
    verb=${!asked ? "Show values and edit" : newer ? "Merge and review" : reviewing ? "Save" : "Review changes"}
    disabled=${asked && !changed} command=${["edit", ...targetOf(object)]}
    more=${reviewing ? other("Back", () => setAnswer({})) : asked && changed && other("Discard", () => change())}>
    ${body()}
  <//>`;
}

/** A text area over a copy of its lines, which has their numbers and marks those with errors. */
function Editor({ text, errors, about = "", onInput }) {
  const area = useRef();
  const frame = useRef();
  const lines = text.split("\n");
  const checked = about.split("\n");
  const marked = new Set(errors.map(({ line }) => line - 1).filter((n) => lines[n] === checked[n]));
  function goTo(line) {
    const before = lines.slice(0, line - 1).reduce((sum, { length }) => sum + length + 1, 0);
    const at = before + Math.max(0, lines[line - 1]?.search(/\S/) ?? 0);
    area.current.setSelectionRange(at, at);
    area.current.focus({ preventScroll: true });
    frame.current.children[line - 1]?.scrollIntoView({ block: "center" });
  }
  useEffect(() => goTo(errors[0]?.line || 1), [errors[0]]);
  function keepIndent(event) {
    if (event.key !== "Enter" || event.isComposing) return;
    const [indent] = /^[ -]*/.exec(text.slice(0, event.target.selectionStart).split("\n").at(-1));
    // Unlike a new value, this command keeps the history for undo.
    if (document.execCommand("insertText", false, `\n${" ".repeat(indent.length)}`)) event.preventDefault();
  }
  return html`<div class="editor"><div>
      <div ref=${frame} class="lines" aria-hidden="true">
        ${lines.map((line, n) => html`<div class=${marked.has(n) ? "bad" : undefined}>${line}</div>`)}
      </div>
      <textarea ref=${area} aria-label="Text of the object" aria-invalid=${errors.length > 0} value=${text}
        spellcheck=${false} autocapitalize="off" autocomplete="off" onKeyDown=${keepIndent}
        onInput=${(event) => onInput(event.target.value)} />
    </div></div>
    ${errors.length > 0 && html`<ul class="notice bad errors" role="alert">${errors.map(({ line, message }) => html`<li>
      ${line > 0 && html`<button type="button" class="link" onClick=${() => goTo(line)}>Line ${line}</button> `}${message}
    </li>`)}</ul>`}`;
}

const TONES = { "+": "ok", "-": "bad", "@": "gap" };
const Diff = ({ lines, label }) => html`<pre class="changes" role="region" aria-label=${label} tabindex="0">${
  lines.map((line) => html`<div class=${TONES[line[0]]}>${line[0] === "@" ? `Line ${/\+(\d+)/.exec(line)[1]}` : line}</div>`)}</pre>`;

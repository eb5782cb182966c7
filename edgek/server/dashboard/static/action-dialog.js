// The dialog that every action opens: its options, the equivalent command, and the server's answer.
import { ErrorNote, html, pluralOf, useLayoutEffect, useRef, useState } from "./lib.js";
import { shellWord } from "./views/command.js";

export const MERGE_PATCH = "application/merge-patch+json";

export const groupOf = ({ apiVersion }) => (apiVersion.includes("/") ? apiVersion.split("/")[0] : "");

/** The object's path in the API. */
export function pathOf(object) {
  const { name, namespace } = object.metadata;
  const base = groupOf(object) ? `/apis/${object.apiVersion}` : "/api/v1";
  return `${base}${namespace ? `/namespaces/${namespace}` : ""}/${pluralOf(object.kind)}/${encodeURIComponent(name)}`;
}

/** The path of one of edgek's own verbs for the object: "plan", "drain" or "edit". */
export const verbPath = (verb, { kind, metadata }) =>
  `/apis/edgek.dev/v1/${verb}/${pluralOf(kind)}/${metadata.namespace ?? "-"}/${encodeURIComponent(metadata.name)}`;

/** The words that name an object in a command. */
export const targetOf = ({ kind, metadata }) =>
  [`${kind.toLowerCase()}/${metadata.name}`, ...(metadata.namespace ? ["-n", metadata.namespace] : [])];

export const Equivalent = ({ command }) => html`<p class="muted">The same in a terminal:</p>
  <pre class="command">${["edgek", ...command].map(String).map(shellWord).join(" ")}</pre>`;

/** The first click of a double click can put another button under the pointer, which must not get the second. */
function ignoreRepeat(event) {
  if (event.detail < 2 || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}

/** A modal dialog that is open while it is drawn. Closing it by `ref` returns the focus to its button. */
export function Modal({ dialog, title, wide, onClose, children }) {
  useLayoutEffect(() => dialog.current.showModal(), []);
  return html`<dialog class="action ${wide ? "wide" : ""}" ref=${dialog} aria-labelledby="action-title" onClose=${onClose}
    onClickCapture=${ignoreRepeat}>
    <h2 id="action-title">${title}</h2>
    ${children}
  </dialog>`;
}

/** What `act` returns if the dialog has a further step. */
export const STAY = Symbol("stay");

/**
 * A modal form. `act` runs when it is submitted, and what it throws is shown. The dialog then closes,
 * unless `act` returns STAY, or a text, which stays on screen as the result, in `tone`. `more` are further buttons.
 * With `goesOn`, the agent finishes the work even if the dialog is closed.
 */
export function ActionDialog({ title, verb, command, act, disabled, danger, stoppable, goesOn, wide, more, tone = "ok", onClose, children }) {
  const dialog = useRef();
  const [{ busy, error, result }, setState] = useState({});
  const close = () => dialog.current?.close();
  async function submit(event) {
    event.preventDefault();
    if (busy || disabled || result) return;
    setState({ busy: true });
    try {
      const answer = await act();
      if (answer === STAY) setState({});
      else if (typeof answer === "string") setState({ result: answer });
      else close();
    } catch (error) {
      setState({ error });
    }
  }
  return html`<${Modal} dialog=${dialog} title=${title} wide=${wide} onClose=${onClose}>
    <form onSubmit=${submit}>
      <fieldset disabled=${Boolean(busy || result)}>${children}</fieldset>
      <${Equivalent} command=${command} />
      <${ErrorNote} error=${error} />
      ${result && html`<p class="notice ${tone}" role="status">${result}</p>`}
      <div class="row buttons">
        ${!busy && more}
        <button type="button" onClick=${close}>${result || wide || (busy && goesOn) ? "Close" : busy && stoppable ? "Stop" : "Cancel"}</button>
        ${!result && html`<button type="submit" class=${danger ? "danger" : "primary"} disabled=${Boolean(disabled)}
          aria-disabled=${Boolean(busy)}>${busy ? "Working…" : verb}</button>`}
      </div>
    </form>
  <//>`;
}

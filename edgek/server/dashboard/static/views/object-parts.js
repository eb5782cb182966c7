// The sections of an object's page: why, the tree, the transitions and a Secret's values.
import { Clock, Empty, ObjectLink, harmless, html, readable } from "../lib.js";
import { Advice, Prose, Remedy, toneOf, withCode } from "../verdicts.js";

/** Capitalises a line that starts with a plain word, and ends it with a full stop. */
function sentence(line) {
  const text = withCode(line.trim()).replace(/^[a-z](?=[a-z]* )/, (letter) => (line.startsWith("edgek ") ? letter : letter.toUpperCase()));
  return /[.:?!]$/.test(text) ? text : `${text}.`;
}

export function Why({ why: { settled, causes, lines }, failed }) {
  return html`<section class="card why ${toneOf(settled.state, failed)}" aria-label="Why">
    <h2 role="status">It is ${settled.state}</h2>
    ${settled.reason && html`<p><${Prose} text=${sentence(settled.reason)} /></p>`}
    ${causes.length === 1 && causes[0].advice ? html`<${Advice} cause=${causes[0]} />` : html`<${Remedy} text=${settled.remedy} />`}
    ${settled.warnings?.map(({ text, remedy }) => html`<div class="notice warn"><p><${Prose} text=${sentence(text)} /></p><${Remedy} text=${remedy} /></div>`)}
    ${lines.length > 0 && html`<details><summary>Full explanation</summary>
      ${lines.map((line) => html`<p class=${line.startsWith(" ") ? "detail" : undefined}><${Prose} text=${sentence(line)} /></p>`)}
    </details>`}
  </section>`;
}

export function Tree({ branches, more, object }) {
  return html`<ul class="tree">
    ${branches.map((branch) => {
      const current = branch.kind === object.kind && branch.name === object.metadata.name;
      return html`<li key="${branch.kind}/${branch.namespace}/${branch.name}">
        <div title=${readable(branch.reason)}>
          <span class="mark ${toneOf(branch.state, branch.failed)}" role="img" aria-label=${branch.state} />
          <span class="muted">${branch.kind} </span>
          ${current ? html`<strong aria-current="true">${branch.name}</strong>`
            : html`<${ObjectLink} plural=${branch.plural} namespace=${branch.namespace} name=${branch.name} />`}
          ${!current && !branch.children.length && (branch.failed || branch.state !== "Settled") && html`<div class="muted">${readable(branch.reason)}</div>`}
        </div>
        ${(branch.children.length > 0 || branch.more > 0) && html`<${Tree} branches=${branch.children} more=${branch.more} object=${object} />`}
      </li>`;
    })}
    ${more > 0 && html`<li class="muted">and ${more} more</li>`}
  </ul>`;
}

export function Transitions({ entries }) {
  if (!entries.length) return html`<${Empty}>No transitions are known.<//>`;
  return html`<ol class="timeline">${entries.map(({ at, text, warning }) => html`<li>
    <${Clock} time=${at} /><span class="mark ${warning ? "warn" : "muted"}" /><span>${readable(text)}</span></li>`)}</ol>`;
}

function decoded(base64) {
  const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
  try {
    return harmless(new TextDecoder("utf-8", { fatal: true }).decode(bytes));
  } catch {
    return `Binary data, in base64: ${base64}`;
  }
}

/** A Secret's keys. The server sends their values only while `revealed` is set. */
export function SecretValues({ secret, revealed }) {
  const entries = Object.entries(secret.data ?? {});
  if (!entries.length) return html`<${Empty}>It has no values.<//>`;
  return html`<dl class="values">${entries.map(([key, value]) => html`
    <dt class="mono">${key}</dt><dd><pre>${revealed ? decoded(value) : "••••••••"}</pre></dd>`)}</dl>`;
}

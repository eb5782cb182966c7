// The server's verdicts. No view judges an object by itself: all of them look it up here.
import { useStatus } from "./api.js";
import { Badge, VERDICT_TONES, harmless, html, readable } from "./lib.js";

const SETTLED = { state: "Settled" };
const NOT_LISTED = { state: "Not listed", reason: "Too many objects have not settled to list them all. Its own page has its state." };
const NO_ANSWER = { state: "" };
const keyOf = ({ kind, namespace, name }) => `${kind}/${namespace ?? ""}/${name}`;
const lookups = new WeakMap();

function lookupIn({ unsettled, unsettledCount, causes = [] }) {
  // The list of objects is cut, so absence from it means Settled only if it is whole. Causes are never cut.
  const rest = unsettledCount > unsettled.length ? NOT_LISTED : SETTLED;
  const known = new Map(), warnings = new Map();
  for (const cause of causes) {
    if (cause.state !== "Warning") known.set(keyOf(cause.source), cause);
    else for (const key of [cause, cause.source, ...cause.affects]) warnings.set(keyOf(key), cause.reason);
  }
  for (const entry of unsettled) known.set(keyOf(entry), entry);
  return (kind, metadata) => {
    const key = keyOf({ ...metadata, kind });
    const { state, reason, remedy } = known.get(key) ?? rest;
    return { state, reason, remedy, tone: toneOf(state), warning: warnings.get(key) };
  };
}

/** Returns (kind, { namespace, name }) => { state, reason, remedy, tone, warning }. The state is "" until the server has answered. */
export function useVerdicts() {
  const status = useStatus();
  if (!status) return () => ({ ...NO_ANSWER, tone: "muted" });
  if (!lookups.has(status)) lookups.set(status, lookupIn(status));
  return lookups.get(status);
}

/** A Job's failed pod is Settled, since its Job has the result. It is not shown as a success. */
export const toneOf = (state, failed) => (!(failed && state === "Settled") && VERDICT_TONES[state]) || "muted";

/** The verdict on an object as a badge, with its reason as a tooltip. `of` has its namespace and name. */
export function Verdict({ kind, of, failed }) {
  const { state, reason, warning } = useVerdicts()(kind, of);
  return state && html`<span class="verdict-badges" title=${readable(reason ?? warning ?? "")}>
    <${Badge} tone=${toneOf(state, failed)}>${state}<//>${warning && html` <${Badge} tone="warn">Warning<//>`}</span>`;
}

/** A sentence of the server, with local times and with what it has in backticks as code. */
export function Prose({ text }) {
  return text.split(/`([^`]+)`/).map((part, n) => (n % 2 ? html`<code>${harmless(part)}</code>` : readable(part)));
}

// A command after a colon has no backticks. It lasts until the end of its clause. "edgek removes it" is a sentence.
const BARE_COMMAND = /(?<=: )edgek (?!cannot |does |ignores |removes )(?:'[^'`]*'|[^'`])+?(?=[;,] |$)/g;

export const withCode = (text) => text.replace(BARE_COMMAND, "`$&`");

export const Remedy = ({ text, label = "Remedy" }) => text && html`<p class="remedy"><span class="label">${label}</span>
  <span><${Prose} text=${withCode(text)} /></span></p>`;

export const Lines = ({ lines }) => html`<ul>${lines.filter(Boolean).map((line) => html`<li><${Prose} text=${line} /></li>`)}</ul>`;

/** A cause in a Compose project has a `message`, and another has `advice`. One that the role does not cover has neither. */
export const toldOf = (cause) => cause.message ?? cause.advice;

/** What is true now of a cause, its next step with the buttons in `children`, and the other choices. */
export function Advice({ cause, children }) {
  const { log = [], now, next = cause.remedy, choices = [] } = toldOf(cause) ?? {};
  return html`${log.length > 0 && html`<pre>${harmless(log.join("\n"))}</pre>`}
    ${now && html`<p><${Prose} text=${now} /></p>`}
    <${Remedy} label="Next" text=${next} />${children}
    ${choices.length > 0 && html`<details><summary>Other choices</summary><${Lines} lines=${choices} /></details>`}`;
}

// The cluster's state, and each root cause once: problems, then warnings, then changes in progress.
import { Badge, Loading, ObjectLink, VERDICT_TONES, count, duration, html, readable, useEffect, useMemo, useState } from "./lib.js";
import { Advice, Prose } from "./verdicts.js";

const FIRST_CAUSES = 5; // of each state
const FIRST_AFFECTED = 4;
const NOUNS = { Unsettled: ["problem"], Warning: ["warning"], Settling: ["change in progress", "changes in progress"] };

/** The namespace is left out if it is `within`. */
export const Named = ({ of: { kind, namespace, name }, within }) => html`<${ObjectLink} kind=${kind} namespace=${namespace} name=${name}>
  ${kind} ${namespace && namespace !== within && `${namespace}/`}${name}<//>`;

/** Returns the first items, and a button for the others. */
function useFirst(items, first) {
  const [all, setAll] = useState(false);
  return [all ? items : items.slice(0, first), items.length > first && html`
    <button class="link" aria-expanded=${all} onClick=${() => setAll(!all)}>${all ? "Show fewer" : `Show ${items.length - first} more`}</button>`];
}

/** The server sends no new status when only an age has changed, so it counts on here. */
function Since({ cause }) {
  const start = useMemo(() => Date.now() - cause.sinceSeconds * 1000, [cause]);
  const [tick, setTick] = useState(0);
  useEffect(() => {
    const timer = setTimeout(() => setTick(tick + 1), 1000);
    return () => clearTimeout(timer);
  }, [tick]);
  return html`<span class="muted since">for ${duration((Date.now() - start) / 1000)}</span>`;
}

/** A reason is about the cause's source, such as one pod of a Deployment. */
export const isOfPart = ({ kind, name, source }) => source.kind !== kind || source.name !== name;

function Cause({ cause }) {
  const { kind, name, namespace, source, state, reason, affects } = cause;
  const [affected, more] = useFirst(affects, FIRST_AFFECTED);
  const brief = state === "Settling";
  return html`<li class=${brief ? "brief" : undefined}>
    <span><${Badge} tone=${VERDICT_TONES[state]}>${state}<//></span>
    <div class="subject">${kind ? html`<${Named} of=${cause} />` : html`<span class="muted">Outside your role</span>`}</div>
    <div class="account">
      <p title=${brief ? readable(reason) : undefined}>
        ${brief && isOfPart(cause) && html`<${Named} of=${source} within=${namespace} />: `}<${Prose} text=${reason} /></p>
      ${!brief && html`
        <${Advice} cause=${cause} />
        ${isOfPart(cause) && html`
          <p><span class="label">Found in</span><span><${Named} of=${source} within=${namespace} /></span></p>`}
        ${affects.length > 0 && html`<p><span class="label">Affects</span><span class="affected">
          ${affected.map((each) => html`<${Named} of=${each} within=${namespace} />`)}${more}</span></p>`}`}
    </div>
    ${cause.sinceSeconds > 0 && html`<${Since} cause=${cause} />`}
  </li>`;
}

function Group({ label, causes }) {
  const [shown, more] = useFirst(causes, FIRST_CAUSES);
  return html`<ul class="causes" aria-label=${label}>${shown.map((cause) => html`<${Cause} key=${cause.id} cause=${cause} />`)}</ul>${more}`;
}

/** With `brief`, it has only the state and the counts, which link to the rest. */
export function Causes({ status, brief }) {
  if (!status) return html`<section class="card verdict"><${Loading} /></section>`;
  const { settled: { state, reason }, causes = [] } = status;
  const groups = Object.entries(NOUNS).map(([key, nouns]) => {
    const same = causes.filter((cause) => cause.state === key);
    return { key, causes: same, label: count(same.length, ...nouns) };
  }).filter((group) => group.causes.length);
  const summary = groups.map((group) => group.label).join(" · ") || reason.charAt(0).toUpperCase() + reason.slice(1);
  return html`<section class="card verdict ${VERDICT_TONES[state]}" aria-label="Verdict">
    <div class="verdict-head">
      <${brief ? "h2" : "h1"} class="mark" aria-live="polite">${state}<//>
      <p>${brief && groups.length ? html`<a href="#/overview">${summary}</a>` : summary}</p>
    </div>
    ${!brief && groups.map((group) => html`<${Group} ...${group} />`)}
  </section>`;
}

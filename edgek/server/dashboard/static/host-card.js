// One host of the overview: its state, its link to the host that serves the page, its load and its pods.
import { Actions } from "./actions.js";
import { Badge, Meter, ObjectLink, bytes, count, html, objectHref, quantity, readable, useMemo } from "./lib.js";
import { condition, podState, requested } from "./pods.js";
import { Verdict, useVerdicts } from "./verdicts.js";

const NAMED_PODS = 8; // With more, each pod is a small mark, and only those that have not settled are named.
const NAMED_PROBLEMS = 3;
const PRESSURES = ["MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"];
const LINKS = {
  alive: ["ok", "direct"],
  indirect: ["warn", "only through other hosts"],
  suspect: ["warn", "no recent answer"],
  restarting: ["warn", "its agent restarts"],
  adrift: ["bad", "receives no objects"],
  unknown: ["warn", "not heard from yet"],
  unheard: ["bad", "not heard from yet"],
  dead: ["bad", "no answer"],
  left: ["muted", "it has left"],
};
const cores = (n) => `${+n.toFixed(2)}`;

const isPartTime = (node) => node.metadata.labels?.["edgek.dev/part-time"] === "true";
const absence = (node) => (isPartTime(node) && !condition(node, "HostIsOn") ? "Off" : "Unreachable");

/** A host's Ready condition in a word. */
export const hostState = (node) => ({ True: "Ready", Unknown: absence(node) })[condition(node, "Ready")?.status] ?? "Not ready";

function Link({ name, membership }) {
  const member = membership?.members.find((m) => m.name === name);
  if (!member) return null;
  if (name === membership.me) {
    const others = membership.members.filter((m) => m !== member);
    const reached = others.filter((m) => m.state === "alive").length;
    return html`<p class="host-link"><span class="mark ${reached < others.length ? "warn" : "ok"}" />
      Serves this page${others.length > 0 && ` · reaches ${reached} of ${count(others.length, "other host")}`}</p>`;
  }
  const [tone, words] = LINKS[member.state] ?? ["muted", member.state];
  const roundTrip = member.state === "alive" && member.rttSeconds != null && ` · ${(member.rttSeconds * 1000).toFixed(1)} ms`;
  return html`<p class="host-link"><span class="mark ${tone}" />Link from ${membership.me}: ${words}${roundTrip}</p>`;
}

export function Load({ node, pods, usage }) {
  const row = (label, resource, format) => {
    const total = quantity(node.status?.allocatable?.[resource]);
    const cell = (value, what) => value === undefined ? html`<td class="muted">–</td>`
      : html`<td>${format(value)}<${Meter} value=${value} max=${total} label="${label} ${what}" /></td>`;
    return html`<tr>
      <th scope="row">${label}</th>
      ${cell(usage && quantity(usage[resource]), "used")}
      ${cell(pods?.reduce((sum, pod) => sum + requested(pod, resource), 0), "requested")}
      <td>${format(total)}</td>
    </tr>`;
  };
  return html`<table class="load">
    <thead><tr><td /><th scope="col">Used</th><th scope="col">Requested</th><th scope="col">Total</th></tr></thead>
    <tbody>${row("Cores", "cpu", cores)}${row("Memory", "memory", bytes)}</tbody>
  </table>`;
}

/** It is drawn again only when one of these pods or its verdict has changed. */
export function Pods({ pods }) {
  const verdictOf = useVerdicts();
  const tones = pods.map((pod) => verdictOf("Pod", pod.metadata).tone);
  return useMemo(() => drawPods(pods, tones), [tones.join(), ...pods]);
}

function drawPods(pods, tones) {
  const rows = pods.map((pod, n) => [pod.metadata, podState(pod), tones[n]]);
  const many = rows.length > NAMED_PODS;
  const named = many ? ["bad", "warn"].flatMap((worst) => rows.filter(([, , tone]) => tone === worst)).slice(0, NAMED_PROBLEMS) : rows;
  const href = (meta) => objectHref("pods", meta.namespace, meta.name);
  // The marks are a shortcut for the mouse. The link above them leads to the same pods as a table.
  return html`
    ${many && html`<div class="pod-marks" aria-hidden="true">${rows.map(([meta, word, tone]) => html`
      <a key=${meta.uid} class="mark ${tone}" tabindex="-1" href=${href(meta)} title="${meta.namespace}/${meta.name}: ${word}" />`)}
    </div>`}
    <ul class="pod-list">${named.map(([meta, word, tone]) => html`
      <li key=${meta.uid}>
        <span class="mark ${tone}" /><a href=${href(meta)} title="${meta.namespace}/${meta.name}">${meta.name}</a>
        <span class="pod-state ${tone}">${word}</span>
      </li>`)}
    </ul>`;
}

/** `node` is missing for someone who may not list Nodes. Unless `allPods` is set, `pods` are those of some namespaces. */
export function HostCard({ name, node, pods, allPods, usage, membership }) {
  const word = node && hostState(node);
  const { tone } = useVerdicts()("Node", { name });
  const ready = node && condition(node, "Ready");
  const running = pods.filter((pod) => podState(pod) === "Running").length;
  return html`<article class="card host ${node && tone === "bad" ? "down" : ""}" data-host=${name} aria-label="Host ${name}">
    <header class="row">
      <h3>${node ? html`<${ObjectLink} kind="Node" name=${name} />` : name}</h3>
      ${node && html`
        <${Verdict} kind="Node" of=${node.metadata} />
        ${node.spec?.unschedulable && html`<${Badge} tone="warn">Cordoned<//>`}
        ${PRESSURES.filter((type) => condition(node, type)?.status === "True").map((type) => html`<${Badge} tone="warn">${type}<//>`)}
        <span class="muted push">${word} · ${node.status?.addresses?.find((a) => a.type === "InternalIP")?.address}</span>`}
    </header>
    <${Link} name=${name} membership=${membership} />
    ${word !== "Ready" && ready?.message && html`<p class="notice ${tone}">${readable(ready.message)}</p>`}
    ${node && word !== "Unreachable" && html`<${Load} node=${node} pods=${allPods ? pods : undefined} usage=${usage} />`}
    <div class="host-pods">
      ${pods.length === 0 ? html`<span class="muted">No pods</span>` : html`
        <a class="pod-count" href="#/workloads?kind=pods&host=${encodeURIComponent(name)}">${running} of ${count(pods.length, "pod")} running</a>
        <${Pods} pods=${pods} />`}
    </div>
    ${node && html`<${Actions} object=${node} />`}
  </article>`;
}

// Tables of workloads and pods, or of any other kind, with a filter.
import { useKinds, useList } from "../api.js";
import { imagesOf, useRunningImages } from "../images.js";
import { Age, Empty, ErrorNote, Loading, ObjectLink, Table, html, useChoices, useState } from "../lib.js";
import { NamespacePicker, collection, useNamespace } from "../namespaces.js";
import { hasFailed, podState, progress, restarts } from "../pods.js";
import { Verdict, useVerdicts } from "../verdicts.js";

const PAGE = 100; // rows drawn before "Show more"
const PODS = { base: "/api/v1", name: "pods", kind: "Pod", namespaced: true };

const labels = ({ metadata }) => Object.entries(metadata.labels ?? {}).map(([key, value]) => `${key}=${value}`).join(" ");

// Each column is [heading, the text that the filter searches, and the cell if it is more than that text].
const NAMESPACE = ["Namespace", (o) => o.metadata.namespace];
const AGE = ["Age", () => "", (o) => html`<${Age} time=${o.metadata.creationTimestamp} />`];
const LABELS = ["Labels", labels];
const workloadColumns = (runningOf) => [
  ["Kind", (o) => o.kind],
  ["Status", progress],
  ["Images", (o) => imagesOf(o, runningOf(o))],
];
const POD_COLUMNS = [
  ["Status", podState],
  ["Host", (o) => o.spec.nodeName],
  ["Address", (o) => o.status?.podIP],
  ["Restarts", () => "", restarts],
];

/** One table of the objects in `lists`, which are results of useList. */
function Objects({ title, plural, lists, columns, showNamespace, filter, keep = () => true }) {
  const [limit, setLimit] = useState(PAGE);
  const name = ["Name", (o) => o.metadata.name, (o) => html`<${ObjectLink} object=${o} plural=${plural} />`];
  const verdictOf = useVerdicts();
  const state = ["State", (o) => verdictOf(o.kind, o.metadata).state, (o) => html`<${Verdict} kind=${o.kind} of=${o.metadata} failed=${hasFailed(o)} />`];
  const all = [name, state, ...(showNamespace ? [NAMESPACE] : []), ...columns, AGE];
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const matches = (object) => {
    const text = [...all, LABELS].map(([, textOf]) => textOf(object)).join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  };
  const key = ({ metadata }) => `${metadata.namespace} ${metadata.name}`;
  const rows = lists.flatMap((list) => list.items ?? []).filter((o) => keep(o) && (!words.length || matches(o)))
    .sort((a, b) => (key(a) < key(b) ? -1 : 1));
  const error = lists.find((list) => list.error && !list.forbidden)?.error;
  let body;
  if (rows.length) {
    body = html`<${Table} label=${title} rows=${rows.slice(0, limit)} columns=${all.map(([heading, text, cell]) => [heading, cell ?? text])} />`;
  } else if (lists.every((list) => list.forbidden)) {
    body = html`<${Empty}>Your role may not list these.<//>`;
  } else if (lists.some((list) => !list.items && !list.forbidden)) {
    body = !error && html`<${Loading} />`;
  } else {
    body = html`<${Empty}>${words.length ? "Nothing matches the filter." : "There are none."}<//>`;
  }
  return html`<section class="card objects">
    <h2>${title} <span class="muted">${rows.length || ""}</span></h2>
    <${ErrorNote} error=${error} />${body}
    ${rows.length > limit && html`<button onClick=${() => setLimit(limit + 5 * PAGE)}>Show more (${rows.length - limit} left)</button>`}
  </section>`;
}

function Workloads({ resources, namespace, filter }) {
  const lists = resources.filter((r) => r.workload).map(({ base, name }) => useList(collection(base, name, namespace)));
  const runningOf = useRunningImages(lists.flatMap((list) => list.items ?? []), namespace);
  // A Deployment's ReplicaSets and a CronJob's Jobs are on their owner's page.
  return html`<${Objects} title="Workloads" lists=${lists} columns=${workloadColumns(runningOf)} showNamespace=${!namespace}
    filter=${filter} keep=${(o) => !o.metadata.ownerReferences?.length} />`;
}

function OneKind({ resource: { base, name, kind, namespaced, workload }, namespace, filter, host }) {
  const list = useList(collection(base, name, namespaced && namespace));
  const runningOf = useRunningImages(list.items ?? [], namespace);
  const isPod = name === "pods";
  const columns = isPod ? POD_COLUMNS : workload ? workloadColumns(runningOf).slice(1) : [LABELS];
  return html`<${Objects} title=${isPod ? `Pods${host && ` on ${host}`}` : kind} plural=${name} lists=${[list]} columns=${columns}
    showNamespace=${namespaced && !namespace} filter=${filter} keep=${(o) => !isPod || !host || o.spec.nodeName === host} />`;
}

export default function Browser({ query }) {
  const [{ kind = "", host = "", filter = "" }, choose] = useChoices("workloads", query);
  const { kinds: resources, error } = useKinds();
  const [namespace, setNamespace] = useNamespace();
  const resource = ["", "pods"].includes(kind) ? PODS : resources?.find((r) => r.name === kind);
  return html`
    <div class="toolbar filters">
      <h1>Workloads</h1>
      <input class="push" type="search" aria-label="Filter" placeholder="Filter by name, label or state" value=${filter}
        onInput=${(event) => choose({ filter: event.target.value })} />
      <select aria-label="Kind" value=${kind} onChange=${(event) => choose({ kind: event.target.value, host: "" })}>
        <option value="">Workloads and pods</option>
        ${(resources ?? [PODS]).map((r) => html`<option key=${r.name} value=${r.name}>${r.kind}</option>`)}
      </select>
      <${NamespacePicker} value=${namespace} onChange=${setNamespace} />
      ${host && html`<button onClick=${() => choose({ host: "" })}>Show all hosts</button>`}
    </div>
    <${ErrorNote} error=${error} />
    ${!kind && resources && html`<${Workloads} resources=${resources} namespace=${namespace} filter=${filter} />`}
    ${resource ? html`<${OneKind} key=${resource.name} resource=${resource} namespace=${namespace} filter=${filter} host=${host} />`
      : resources && html`<${Empty}>There is no kind named ${kind}.<//>`}`;
}

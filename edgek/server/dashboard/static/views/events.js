// The recent events of all hosts, newest first, with filters.
import { useList } from "../api.js";
import { Badge, Clock, Empty, ErrorNote, Loading, ObjectLink, Table, html, readable, useChoices, useState } from "../lib.js";
import { NamespacePicker, collection, useNamespace } from "../namespaces.js";

const PAGE = 100; // rows drawn before "Show more"
const lastSeen = (event) => event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp ?? "";
const about = ({ involvedObject: { kind, namespace, name } = {} }) => `${kind} ${namespace ? `${namespace}/` : ""}${name}`;
const OBJECT = ["Object", (event) => event.involvedObject?.kind && event.involvedObject.name
  && html`<${ObjectLink} kind=${event.involvedObject.kind} namespace=${event.involvedObject.namespace} name=${event.involvedObject.name}>${about(event)}<//>`];
const COLUMNS = [
  ["Reason", (event) => html`<${Badge} tone=${event.type === "Warning" ? "warn" : "muted"}>${event.reason}<//>`],
  ["Last seen", (event) => html`<${Clock} time=${lastSeen(event)} />`],
  ["Count", (event) => event.count ?? 1],
  ["Message", (event) => readable(event.message ?? "")],
];

/** `events` is a result of useList. */
function EventTable({ events, columns, keep = () => true }) {
  const [limit, setLimit] = useState(PAGE);
  if (events.forbidden) return html`<${Empty}>Your role does not allow you to see events.<//>`;
  if (events.error) return html`<${ErrorNote} error=${events.error} />`;
  if (!events.items) return html`<${Loading} />`;
  const rows = events.items.filter(keep).sort((a, b) => lastSeen(b).localeCompare(lastSeen(a)));
  if (!rows.length) return html`<${Empty}>${events.items.length ? "No event matches the filters." : "There are no recent events."}<//>`;
  return html`<${Table} label="Events" columns=${columns} rows=${rows.slice(0, limit)} rowKey=${({ metadata }) => `${metadata.namespace}/${metadata.name}`} />
    ${rows.length > limit && html`<button onClick=${() => setLimit(limit + 5 * PAGE)}>Show more (${rows.length - limit} left)</button>`}`;
}

export function EventsOf({ object: { kind, metadata } }) {
  const name = metadata.name.replace(/[\\,=]/g, "\\$&");
  const selector = encodeURIComponent(`involvedObject.kind=${kind},involvedObject.name=${name}`);
  const events = useList(`/api/v1/namespaces/${metadata.namespace ?? "default"}/events?fieldSelector=${selector}`);
  return html`<${EventTable} events=${events} columns=${COLUMNS} />`;
}

export default function Events({ query }) {
  const [{ type = "", kind = "", filter = "" }, choose] = useChoices("events", query);
  const [namespace, setNamespace] = useNamespace();
  const events = useList(collection("/api/v1", "events", namespace));
  const kinds = [...new Set([kind, ...(events.items ?? []).map((event) => event.involvedObject?.kind)])].filter(Boolean).sort();
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const keep = (event) => (!type || event.type === type) && (!kind || event.involvedObject?.kind === kind)
    && words.every((word) => `${event.reason} ${about(event)} ${event.message}`.toLowerCase().includes(word));
  return html`
    <div class="toolbar filters">
      <h1>Events</h1>
      <input class="push" type="search" aria-label="Filter" placeholder="Filter by object, reason or text" value=${filter}
        onInput=${(event) => choose({ filter: event.target.value })} />
      <select aria-label="Type" value=${type} onChange=${(event) => choose({ type: event.target.value })}>
        <option value="">All types</option><option>Warning</option><option>Normal</option>
      </select>
      <select aria-label="Kind" value=${kind} onChange=${(event) => choose({ kind: event.target.value })}>
        <option value="">All kinds</option>${kinds.map((each) => html`<option key=${each}>${each}</option>`)}
      </select>
      <${NamespacePicker} value=${namespace} onChange=${setNamespace} />
    </div>
    <section class="card objects events"><${EventTable} events=${events} columns=${COLUMNS.toSpliced(1, 0, OBJECT)} keep=${keep} /></section>`;
}

// Where workloads keep data and what protects it, by project. The agent words the table, as for `edgek data`.
import { useLive } from "../api.js";
import { Empty, ErrorNote, Loading, ObjectLink, Section, Table, harmless, html, useState } from "../lib.js";
import { NamespacePicker, useNamespace } from "../namespaces.js";
import { Command, shellWord } from "./command.js";

const HEADINGS = ["Kind", "Place", "Used by", "Host", "Size", "Snapshot", "Replica", "Backup"];

function cell({ item, cells }, n) {
  const text = harmless(cells[n]);
  return HEADINGS[n] === "Place" && item.claim
    ? html`<${ObjectLink} kind="PersistentVolumeClaim" namespace=${item.namespace} name=${item.name}>${text}<//>` : text;
}

function Projects({ data: { items, table, notes } }) {
  if (!items.length) return html`<${Empty}>No workload here keeps data, as far as your role lets you see.<//>`;
  const rows = items.map((item, n) => ({ item, n, cells: table[n + 1].slice(-HEADINGS.length) }));
  const columns = HEADINGS.map((heading, n) => [heading, (row) => cell(row, n)]);
  return html`
    ${[...new Set(items.map((item) => item.namespace))].map((name) => html`<${Section} key=${name} title=${name}>
      <${Table} label="Data of ${name}" columns=${columns} rowKey=${(row) => row.n} rows=${rows.filter((row) => row.item.namespace === name)} />
    <//>`)}
    ${notes.map((note) => html`<p class="notice">${harmless(note).split("`").map((part, n) => (n % 2 ? html`<code>${part}</code>` : part))}</p>`)}`;
}

export default function Data() {
  const [namespace, setNamespace] = useNamespace();
  // Each request reads the backup repositories, so only the button repeats it.
  const [asked, setAsked] = useState(0);
  const { data, error, forbidden } = useLive(`/apis/edgek.dev/v1/data?${new URLSearchParams({ namespace })}`, [asked]);
  return html`
    <div class="toolbar">
      <h1>Data</h1>
      <button class="push" onClick=${() => setAsked(asked + 1)}>Refresh</button>
      <${NamespacePicker} value=${namespace} onChange=${setNamespace} />
    </div>
    <div class="objects data">${forbidden ? html`<${Empty}>Your role does not allow listing the pods and claims of the namespace ${namespace}.<//>`
      : data ? html`<${Projects} data=${data} />` : error ? html`<${ErrorNote} error=${error} />` : html`<${Loading} />`}</div>
    <${Command}>edgek data ${namespace ? `-n ${shellWord(namespace)}` : "-A"}<//>`;
}

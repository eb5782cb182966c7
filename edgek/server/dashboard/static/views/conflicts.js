// Conflicts: the value that won beside each value that lost, with their differences marked.
import { useList, useLive, useMay } from "../api.js";
import { Badge, Empty, ErrorNote, Loading, ObjectLink, html, pluralOf, useEffect, useRef, useState } from "../lib.js";
import { NamespacePicker, collection, useNamespace } from "../namespaces.js";
import { Command, shellWord } from "./command.js";
import { differingLines } from "./line-diff.js";

const CONFLICT_EVENTS = "?fieldSelector=reason%3DConflict";
const sortedKeys = (_key, value) =>
  value?.constructor === Object ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value;

function linesOf(value) {
  if (value === null) return ["(removed)"];
  return (typeof value === "string" && value ? value : JSON.stringify(value, sortedKeys, 2)).split("\n");
}

function Side({ tone, title, version, lines, differing, Mark }) {
  const box = useRef();
  useEffect(() => { // A long value opens at its first difference.
    const first = box.current?.querySelector("ins, del");
    if (first) box.current.scrollTop = first.offsetTop - 60;
  }, [version.id]);
  return html`<div>
    <p><${Badge} tone=${tone}>${title}<//> written on <b>${version.node}</b>${" at "}
      <time datetime=${version.time} title=${version.time}>${new Date(version.time).toLocaleString()}</time></p>
    ${lines ? html`<pre tabindex="0" aria-label="${title} value" ref=${box}>${lines.map((line, n) =>
      differing.has(n) ? html`<${Mark}>${line}<//>` : html`<span>${line}</span>`)}</pre>`
      : html`<p class="notice">The values of a Secret are hidden.</p>`}
  </div>`;
}

function Conflict({ conflict: { apiVersion, kind, namespace, name, register, kept, lost }, onChange }) {
  // A write to the object may end the conflict, and no Event tells of that.
  const { items } = useList(collection(apiVersion === "v1" ? "/api/v1" : `/apis/${apiVersion}`, pluralOf(kind), namespace));
  const version = items?.find((object) => object.metadata.name === name)?.metadata.resourceVersion;
  useEffect(() => void (items && onChange()), [version]);
  const shown = (side) => (kind === "Secret" ? null : linesOf(side.value));
  const restore = `edgek conflicts --restore ${shellWord(`${kind.toLowerCase()}/${name}`)} --register ${shellWord(register)}`;
  return html`<section class="card conflict">
    <div class="row">
      <h2>${kind} <${ObjectLink} kind=${kind} namespace=${namespace} name=${name} /></h2>
      <span class="muted">${namespace}</span>
      <code class="push">${register}</code>
    </div>
    ${lost.map((loser, n) => {
      const [left, right] = [shown(kept), shown(loser)];
      const [onlyKept, onlyLost] = left ? differingLines(left, right) : [];
      return html`
        <div class="sides" key=${loser.id}>
          <${Side} tone="ok" title="Kept" version=${kept} lines=${left} differing=${onlyKept} Mark="ins" />
          <${Side} tone="bad" title="Lost" version=${loser} lines=${right} differing=${onlyLost} Mark="del" />
        </div>
        ${loser.editedSince && html`<p class="notice warn">The object was edited since. A restore shows what it would undo, and asks.</p>`}
        <${Command} label="To restore the lost value:">${restore}${lost.length > 1 && ` --number ${n + 1}`}${namespace && ` -n ${namespace}`}<//>`;
    })}
  </section>`;
}

export default function Conflicts() {
  const [changes, setChanges] = useState(0);
  const maySeeAll = !useList(`/api/v1/events${CONFLICT_EVENTS}`).forbidden;
  const [namespace, setNamespace] = useNamespace(maySeeAll);
  const mayReadAll = useMay("get", "*", "*", namespace) !== false;
  const events = useList(collection("/api/v1", "events", namespace) + CONFLICT_EVENTS);
  const { data, error } = useLive("/apis/edgek.dev/v1/conflicts?hideSecrets=true", [events.items, changes]);
  const chosen = (rows) => (rows ?? []).filter((row) => !namespace || !row.namespace || row.namespace === namespace);
  const [items, aside, homeless, deleted, dropped] =
    [data?.items, data?.aside, data?.homeless, data?.deleted, data?.dropped].map(chosen);
  const note = (text) => (key) => html`<p class="notice warn">${key.kind} <${ObjectLink} ...${key} />: ${text}</p>`;
  return html`
    <div class="toolbar">
      <h1>Conflicts</h1>
      <span class="push"><${NamespacePicker} value=${namespace} onChange=${setNamespace} maySeeAll=${maySeeAll} /></span>
    </div>
    <p class="muted">If two hosts change the same part of an object without seeing each other, one value wins on
      ${" "}every host. A person's edit that lost is listed here until it is restored, made again or dismissed.</p>
    <${ErrorNote} error=${error} />
    ${!data && !error && html`<${Loading} />`}
    ${data && !(items.length + aside.length + homeless.length + deleted.length + dropped.length) && html`<${Empty}>${events.forbidden
      ? `Your role does not allow following conflicts in the namespace ${namespace}.`
      : `There are no conflicts${namespace && ` in the namespace ${namespace}`}${mayReadAll ? "" : " among the objects that your role may read"}.`}<//>`}
    ${deleted.map(({ kind, namespace, name, register }) =>
      note(`an edit of its ${register} lost to its deletion. The command below shows it.`)({ kind, namespace, name }))}
    ${dropped.map(({ kind, namespace, name, count }) =>
      note(`${count} of its earlier lost edits could not be kept.`)({ kind, namespace, name }))}
    ${aside.map(note("a change is not merged, because the object is missing."))}
    ${homeless.map(note("its namespace was deleted on another host. It stays until you delete it or create the namespace again."))}
    ${items.map((conflict) => html`<${Conflict} key=${[conflict.kind, conflict.namespace, conflict.name, conflict.register].join("/")}
      conflict=${conflict} onChange=${() => setChanges((n) => n + 1)} />`)}
    ${data?.more && html`<p class="notice">There are more conflicts than can be listed at once.</p>`}
    <${Command}>edgek conflicts<//>`;
}

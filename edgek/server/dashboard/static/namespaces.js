// The namespace that the views show. The choice lasts as long as the browser's tab.
import { useList } from "./api.js";
import { html, useState } from "./lib.js";

/** The path of a collection. An empty namespace means all that the user may see. */
export const collection = (base, plural, namespace) =>
  `${base}${namespace ? `/namespaces/${encodeURIComponent(namespace)}` : ""}/${plural}`;

/** Returns [namespace, choose]. Someone who may not see all namespaces starts in "default". */
export function useNamespace(maySeeAll = true) {
  const [chosen, setChosen] = useState(() => sessionStorage.getItem("namespace") ?? "");
  const choose = (name) => {
    sessionStorage.setItem("namespace", name);
    setChosen(name);
  };
  return [chosen || (maySeeAll ? "" : "default"), choose];
}

/** A list of the namespaces, or a text field for someone who may not list them. */
export function NamespacePicker({ value, onChange, maySeeAll = true }) {
  const { items, forbidden } = useList("/api/v1/namespaces");
  const change = (event) => onChange(event.target.value.trim());
  if (forbidden) return html`<label class="row">Namespace <input size="14" defaultValue=${value} autocapitalize="off" onChange=${change} /></label>`;
  const names = new Set([...(items ?? []).map((item) => item.metadata.name), value]);
  names.delete("");
  return html`<select aria-label="Namespace" value=${value} onChange=${change}>
    ${maySeeAll && html`<option value="">All namespaces</option>`}
    ${[...names].sort().map((name) => html`<option key=${name} value=${name}>${name}</option>`)}
  </select>`;
}

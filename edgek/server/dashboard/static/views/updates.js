// The workloads that have a newer image, as `edgek update` lists them, with buttons to check and to update.
import { ActionDialog } from "../action-dialog.js";
import { request, useLive, useMay } from "../api.js";
import { Badge, ErrorNote, ObjectLink, Section, Table, html, useState } from "../lib.js";
import { Prose } from "../verdicts.js";

const PATH = "/apis/edgek.dev/v1/updates";
const TONES = { Updating: "warn", Waiting: "bad", RolledBack: "bad", Skipped: "warn" };

function Take({ namespace, items }) {
  const [open, setOpen] = useState(false);
  const offered = items.filter((item) => item.namespace === namespace && item.state === "Offered");
  const act = () => request("POST", `${PATH}/take?namespace=${namespace}`).then(() => undefined);
  if (!useMay("patch", "apps", "deployments", namespace) || !(offered.length || open)) return null;
  return html`<button aria-haspopup="dialog" onClick=${() => setOpen(true)}>Update ${namespace}</button>
    ${open && html`<${ActionDialog} title="Update ${namespace}" verb="Update" act=${act} command=${["update", "-n", namespace]} onClose=${() => setOpen(false)}>
      <p>These get their newer images: ${offered.map(({ name }) => name).join(", ")}. An update that fails its probation is rolled back.</p>
      ${offered.flatMap(({ name, notes }) => notes.map((note) => html`<p class="notice warn">${name}: <${Prose} text=${note} /></p>`))}<//>`}`;
}

/** For one namespace, or for all. The list is read again when one of `workloads` changes. */
export function Updates({ namespace = "", workloads }) {
  const [{ busy, error, found }, setCheck] = useState({});
  const versions = workloads.map(({ metadata }) => metadata.resourceVersion).join();
  const { data } = useLive(`${PATH}?namespace=${namespace}`, [versions, found]);
  const mayCheck = useMay("patch", "apps", "deployments", namespace);
  function check() {
    setCheck({ busy: true });
    request("POST", `${PATH}/check?namespace=${namespace}`).then(({ items }) => setCheck({ found: items }), (failure) => setCheck({ error: failure }));
  }
  const items = (data?.items ?? []).filter(({ state, notes }) => state !== "Current" || notes.length);
  const problems = new Set(found?.flatMap(({ images }) => images.filter((each) => each.problem).map((each) => `${each.image}: ${each.problem}`)));
  const column = (key) => ({ images }) => images.filter((each) => each.offered).map((each) => html`<div>${each[key].replace(" ", "\u00a0")}</div>`);
  const columns = [
    ["Service", (item) => html`<${ObjectLink} kind=${item.kind} namespace=${item.namespace} name=${item.name}>${namespace ? "" : `${item.namespace}/`}${item.name}<//>`],
    ...["Image", "Running", "Offered", "Age", "Size"].map((heading) => [heading, column(heading.toLowerCase())]),
    ["State", ({ state, message, notes }) => html`<${Badge} tone=${TONES[state]}>${state}<//>
      ${[message, ...notes].filter(Boolean).map((text) => html`<div class="muted"><${Prose} text=${text} /></div>`)}`],
  ];
  return html`<${Section} title="Newer images">
    ${items.length ? html`<${Table} label="Newer images" rows=${items} columns=${columns} rowKey=${(item) => `${item.namespace}/${item.kind}/${item.name}`} />`
      : html`<p class="muted" role="status">${found && !problems.size ? "The registries have no newer image." : "No newer image is known for the tags in use."}</p>`}
    ${[error, ...problems].map((text) => html`<${ErrorNote} error=${text} />`)}
    <div class="row actions">${mayCheck && html`<button disabled=${Boolean(busy)} onClick=${check}>${busy ? "Checking…" : "Check now"}</button>`}
      ${[...new Set(items.map((item) => item.namespace))].map((name) => html`<${Take} key=${name} namespace=${name} items=${items} />`)}</div>
  <//>`;
}

// Whether the cluster has settled, and what runs on which host.
import { useList, useLive, useMay, useStatus } from "../api.js";
import { Causes } from "../causes.js";
import { HostCard, Pods, hostState } from "../host-card.js";
import { Empty, ErrorNote, Loading, count, html, useState } from "../lib.js";
import { isFinished } from "../pods.js";

/** Groups the unfinished pods by the name of their host, which is "" while they have none. */
function byHost(pods) {
  const hosts = new Map();
  for (const pod of pods) {
    if (isFinished(pod)) continue;
    const name = pod.spec.nodeName ?? "";
    if (!hosts.has(name)) hosts.set(name, []);
    hosts.get(name).push(pod);
  }
  return hosts;
}

function Hosts({ status }) {
  const nodes = useList("/api/v1/nodes");
  const pods = useList("/api/v1/pods");
  const allPods = useMay("list", "", "pods"); // The requests of only some namespaces would understate the load.

  const metrics = useList(nodes.items && "/apis/metrics.k8s.io/v1beta1/nodes").items ?? [];
  // Nothing announces a new round-trip time, so the links are fetched when a host or the verdict changes, and on request.
  const [refreshes, setRefreshes] = useState(0);
  const mayAdminister = useMay("*", "*", "*");
  const membership = useLive(mayAdminister && "/apis/edgek.dev/v1/membership", [nodes.items, status?.settled.state, refreshes]).data;

  if (!nodes.items && !nodes.forbidden) return nodes.error ? html`<${ErrorNote} error=${nodes.error} />` : html`<${Loading} />`;
  if (!pods.items && !pods.forbidden && !pods.error) return html`<${Loading} />`;
  const placed = byHost(pods.items ?? []);
  const known = new Map(nodes.items?.map((node) => [node.metadata.name, node]));
  const names = [...new Set([...known.keys(), ...placed.keys()])].filter(Boolean)
    .sort(new Intl.Collator("en", { numeric: true }).compare);
  const podCount = count([...placed.values()].flat().length, "pod");
  const ready = nodes.items?.filter((node) => hostState(node) === "Ready").length;
  return html`<section>
    <div class="toolbar">
      <h2>Hosts</h2>
      <span class="muted">${nodes.forbidden ? `${podCount} · your role does not show the hosts' state` : `${ready} of ${known.size} ready · ${podCount}`}</span>
      ${membership?.members.length > 1 && html`<button class="link push" onClick=${() => setRefreshes(refreshes + 1)}>Refresh links</button>`}
    </div>
    ${pods.forbidden ? html`<${Empty}>Your role may not list pods.<//>`
      : html`<${ErrorNote} error=${pods.error} />`}
    ${pods.items && names.length + placed.size === 0 && html`<${Empty}>There are no pods.<//>`}
    <div class="grid">
      ${placed.has("") && html`<article key="" class="card host unplaced">
        <header class="row"><h3>Waiting for a host</h3><span class="muted push">${count(placed.get("").length, "pod")}</span></header>
        <div><${Pods} pods=${placed.get("")} /></div>
      </article>`}
      ${names.map((name) => html`<${HostCard} key=${name} name=${name} node=${known.get(name)} pods=${placed.get(name) ?? []}
        allPods=${allPods} usage=${metrics.find((m) => m.metadata.name === name)?.usage} membership=${membership} />`)}
    </div>
  </section>`;
}

export default function Overview() {
  const status = useStatus();
  return html`<${Causes} status=${status} /><${Hosts} status=${status} />`;
}

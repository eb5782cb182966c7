// Services with their addresses, ports and endpoints.
import { useKinds, useList } from "../api.js";
import { Badge, Empty, ErrorNote, Loading, ObjectLink, html, useState } from "../lib.js";
import { NamespacePicker, collection, useNamespace } from "../namespaces.js";
import { Verdict } from "../verdicts.js";

const ENDPOINTS_SHOWN = 6;
// With publishNotReadyAddresses, as in a Compose project, every endpoint is `ready`, and only `serving` tells.
const isReady = ({ conditions }) => conditions?.ready !== false && conditions?.serving !== false && !conditions?.terminating;
const keyOf = (namespace, name) => `${namespace}/${name}`;

/** Each Service's endpoints, those that are not ready first. A dual-stack pod is in two slices. */
function endpointsByService(slices) {
  const services = new Map();
  for (const { metadata, endpoints } of slices) {
    const key = keyOf(metadata.namespace, metadata.labels?.["kubernetes.io/service-name"]);
    const found = services.get(key) ?? services.set(key, new Map()).get(key);
    for (const endpoint of endpoints ?? []) {
      const id = endpoint.targetRef?.name ?? endpoint.addresses.join();
      found.set(id, { ...endpoint, id, addresses: [...(found.get(id)?.addresses ?? []), ...endpoint.addresses] });
    }
  }
  const order = (a, b) => isReady(a) - isReady(b) || a.id.localeCompare(b.id);
  return new Map([...services].map(([key, found]) => [key, [...found.values()].sort(order)]));
}

/** The workloads that an Autoscaler has scaled to zero and that a connection wakes. */
function useSleepers(kinds, namespace) {
  const scalers = (useList(collection("/apis/edgek.dev/v1", "autoscalers", namespace)).items ?? [])
    .filter(({ spec, metadata }) => spec.minReplicas === 0 && !spec.dryRun && /^(false|f|0)$/i.test(metadata.annotations?.["autoscaling.keda.sh/paused"] ?? "false"));
  return kinds.filter((k) => k.scales).flatMap(({ kind, base, name }) => {
    const keys = scalers.filter(({ spec }) => spec.target.kind === kind).map(({ metadata, spec }) => keyOf(metadata.namespace, spec.target.name));
    return (useList(keys.length ? collection(base, name, namespace) : null).items ?? [])
      .filter(({ metadata, spec }) => spec.replicas === 0 && keys.includes(keyOf(metadata.namespace, metadata.name)))
      .map((workload) => ({ ...workload, kind }));
  });
}

function sleeperOf({ metadata, spec }, sleepers) {
  const selector = Object.entries(spec.selector ?? {});
  if (!selector.length || spec.clusterIP === "None") return undefined;
  return sleepers.find((workload) => workload.metadata.namespace === metadata.namespace
    && selector.every(([label, value]) => workload.spec.template.metadata?.labels?.[label] === value));
}

function Endpoints({ endpoints, namespace }) {
  const [all, setAll] = useState(false);
  return html`
    <ul class="endpoints" aria-label="Endpoints">${(all ? endpoints : endpoints.slice(0, ENDPOINTS_SHOWN)).map((endpoint) => html`
      <li key=${endpoint.id}>
        <div>
          ${endpoint.targetRef?.kind === "Pod" && html`<${ObjectLink} kind="Pod" namespace=${endpoint.targetRef.namespace ?? namespace} name=${endpoint.targetRef.name} />`}
          <div class="muted"><code>${endpoint.addresses.join(", ")}</code>${endpoint.nodeName && ` on ${endpoint.nodeName}`}</div>
        </div>
        <${Badge} tone=${isReady(endpoint) ? "ok" : "warn"}>${endpoint.conditions?.terminating ? "Terminating" : isReady(endpoint) ? "Ready" : "Not ready"}<//>
      </li>`)}
    </ul>
    ${endpoints.length > ENDPOINTS_SHOWN && html`
      <button class="link" aria-expanded=${all} onClick=${() => setAll(!all)}>${all ? "Show fewer" : `Show all ${endpoints.length}`}</button>`}`;
}

/** A Service's endpoints in a few words, and a sentence if it has none to show. */
function statusOf({ spec }, endpoints, sleeper) {
  if (spec.type === "ExternalName") return ["Alias", `DNS answers with ${spec.externalName}. No traffic is proxied.`];
  if (!endpoints) return [];
  const ready = endpoints.filter(isReady).length;
  if (sleeper && !ready) return ["Sleeping", html`The next connection wakes ${sleeper.kind} <${ObjectLink} object=${sleeper} />.`];
  if (endpoints.length) return [`${ready} of ${endpoints.length} ready`];
  const selector = Object.entries(spec.selector ?? {}).map((pair) => pair.join("=")).join(",");
  return ["No endpoints", selector ? html`No running pod matches <code>${selector}</code>.` : "It has no selector, so you manage its endpoints yourself."];
}

/** A list of [label, value], in which a value can be empty. */
export function serviceFields({ spec, status }) {
  const external = [...(status?.loadBalancer?.ingress ?? []).map((entry) => entry.ip ?? entry.hostname), ...(spec.externalIPs ?? [])];
  const internal = spec.clusterIP === "None" ? "None (headless)" : (spec.clusterIPs ?? [spec.clusterIP]).join(", ") || "Not assigned yet";
  const port = ({ name, port, protocol = "TCP", targetPort = port, nodePort }) =>
    `${name ? `${name}: ` : ""}${port}/${protocol} → ${targetPort}${nodePort ? `, node port ${nodePort}` : ""}`;
  return [
    ["Type", spec.type ?? "ClusterIP"],
    ["Address", spec.type !== "ExternalName" && html`<code>${internal}</code>`],
    ["External", (external.length > 0 || spec.type === "LoadBalancer") && html`<code>${external.join(", ") || "Not assigned yet"}</code>`],
    ["Ports", spec.ports?.length > 0 && spec.ports.map((each) => html`<div><code>${port(each)}</code></div>`)],
  ];
}

function Service({ service, endpoints, sleeper }) {
  const { metadata } = service;
  const [status, note] = statusOf(service, endpoints, sleeper);
  return html`<article class="card service">
    <div class="row">
      <h2><${ObjectLink} kind="Service" object=${service} /></h2>
      <span class="muted">${metadata.namespace}</span>
      <span class="push"><${Verdict} kind="Service" of=${metadata} /></span>
    </div>
    <dl class="pairs">${[["Status", status], ...serviceFields(service)].map(([label, value]) => value && html`<dt>${label}</dt><dd>${value}</dd>`)}</dl>
    ${note && html`<p class="muted">${note}</p>`}
    ${endpoints?.length > 0 && html`<${Endpoints} endpoints=${endpoints} namespace=${metadata.namespace} />`}
  </article>`;
}

export default function Services() {
  const { kinds, error } = useKinds(); // The number of lists, and so of hooks, depends on them.
  if (error) return html`<${ErrorNote} error=${error} />`;
  return kinds ? html`<${ServiceList} kinds=${kinds} />` : html`<${Loading} />`;
}

function ServiceList({ kinds }) {
  const maySeeAll = !useList("/api/v1/services").forbidden;
  const [namespace, setNamespace] = useNamespace(maySeeAll);
  const services = useList(collection("/api/v1", "services", namespace));
  const slices = useList(collection("/apis/discovery.k8s.io/v1", "endpointslices", namespace));
  const sleepers = useSleepers(kinds, namespace);
  const [filter, setFilter] = useState("");
  const title = html`<div class="toolbar">
    <h1>Services</h1>
    <input class="push" type="search" size="14" aria-label="Filter" placeholder="Filter by name" value=${filter} onInput=${(event) => setFilter(event.target.value)} />
    <${NamespacePicker} value=${namespace} onChange=${setNamespace} maySeeAll=${maySeeAll} />
  </div>`;
  if (services.forbidden) return html`${title}<${Empty}>Your role does not allow listing Services in the namespace ${namespace}.<//>`;
  if (services.error) return html`${title}<${ErrorNote} error=${services.error} />`;
  if (!services.items) return html`${title}<${Loading} />`;
  if (!services.items.length) {
    return html`${title}<${Empty}>There are no Services${namespace && ` in the namespace ${namespace}`}. To give a workload an address, run <code>edgek expose deploy/NAME --port 80</code><//>`;
  }
  const endpoints = slices.items && endpointsByService(slices.items);
  const shown = services.items.map((service) => [keyOf(service.metadata.namespace, service.metadata.name), service])
    .filter(([key]) => key.includes(filter.trim().toLowerCase()));
  return html`
    ${title}
    ${slices.forbidden && html`<p class="notice">Your role does not allow listing EndpointSlices, so endpoints are not shown.</p>`}
    ${!shown.length && html`<${Empty}>No Service matches the filter.<//>`}
    <div class="grid">${shown.map(([key, service]) => html`
      <${Service} key=${key} service=${service} endpoints=${endpoints && (endpoints.get(key) ?? [])} sleeper=${sleeperOf(service, sleepers)} />`)}
    </div>`;
}

// Projects: a card for each, and for one its services, addresses, restore points and logs.
import { useConnection, useList, useLive } from "../api.js";
import { Badge, Empty, ErrorNote, Loading, ObjectLink, Section, Table, html } from "../lib.js";
import { collection } from "../namespaces.js";
import { imagesOf } from "../images.js";
import { isFinished, podState, progress, restarts } from "../pods.js";
import { Prose, Remedy, useVerdicts } from "../verdicts.js";
import { Logs } from "./object-logs.js";
import { ProjectActions, serviceOf, servicesOf } from "./project-actions.js";
import { ProjectData, useDataLists } from "./project-data.js";
import { Updates } from "./updates.js";

const WORKLOADS = { "/apis/apps/v1": ["deployments", "statefulsets", "daemonsets", "replicasets"],
  "/apis/batch/v1": ["jobs", "cronjobs"], "/api/v1": ["replicationcontrollers"] };
const WORST_FIRST = ["Unsettled", "Settling", "Not listed", "Settled", ""];
const podsOf = (workload, { pods, memberOf }) => pods.filter(({ metadata }) => memberOf(workload).pods.includes(metadata.name));
const bracketed = (host) => (host.includes(":") ? `[${host}]` : host);

/**
 * { projects, error }. The agent says what a project consists of, and is asked again when an object changes.
 * Each of its entries gets the live `workloads`, `pods`, `routes` and `claims`, and `memberOf` for a workload's entry.
 */
function useProjects(namespace = "", dataLists) {
  const list = (base, plural) => useList(collection(base, plural, namespace));
  const lists = [list("/api/v1", "pods"), list("/apis/networking.k8s.io/v1", "ingresses"), list("/api/v1", "persistentvolumeclaims"),
    ...Object.entries(WORKLOADS).flatMap(([base, plurals]) => plurals.map((plural) => list(base, plural)))];
  const path = `/apis/edgek.dev/v1/dashboard/projects?namespace=${encodeURIComponent(namespace)}`;
  const { data, error } = useLive(path, [...lists, ...dataLists, useList("/api/v1/nodes")]);
  const [pods, routes, claims, ...workloads] = lists.map(({ items }) => items);
  if (!data || !workloads.some(Boolean) || lists.some((each) => !each.items && !each.forbidden)) {
    return { error: error ?? lists.find((each) => each.error)?.error };
  }
  const byUid = new Map(workloads.flatMap((items = []) => items).map((each) => [each.metadata.uid, each]));
  const projects = data.items.map((entry) => {
    const own = (objects = []) => objects.filter(({ metadata }) => metadata.namespace === entry.name);
    const members = new Map(entry.members.map((member) => [member.uid, member]));
    return { ...entry, workloads: entry.members.flatMap(({ uid }) => byUid.get(uid) ?? []), pods: own(pods), routes: own(routes),
      claims: own(claims), memberOf: ({ metadata }) => members.get(metadata.uid) };
  });
  return { projects };
}

/** What a badge shows for a state and a verdict. What runs or has a fault shows its verdict. */
function badgeOf(state, verdict) {
  if (state === "Unreachable") return { state, tone: "bad" };
  if (state === "Running" || verdict.state === "Unsettled") return verdict;
  if (state === "Ended") return verdict.state === "Settled" ? { state: "Completed" } : verdict;
  return { state, tone: state === "Stopping" ? "warn" : undefined };
}

const stateOf = (workload, { memberOf }, verdictOf) => badgeOf(memberOf(workload).state, verdictOf(workload.kind, workload.metadata));

/** The project's state, or the worst verdict among its workloads, routes and claims. */
function ProjectState({ project }) {
  const verdictOf = useVerdicts();
  const verdicts = [...project.workloads.map(({ kind, metadata }) => verdictOf(kind, metadata)),
    ...[...project.routes, ...project.claims].map(({ kind, metadata }) => verdictOf(kind, metadata)).filter(({ state }) => state === "Unsettled")];
  const [worst = {}] = verdicts.toSorted((a, b) => WORST_FIRST.indexOf(a.state) - WORST_FIRST.indexOf(b.state));
  const { state, tone } = badgeOf(project.state, worst);
  const stopped = project.members.filter((each) => each.state === "Stopped").length;
  const hidesDown = project.state === "Down" && state !== "Down";
  return html`${hidesDown && html`<${Badge}>Down<//>`}${state && html`<${Badge} tone=${tone}>${state}<//>`}${state !== "Stopped" && stopped > 0 && html`<${Badge}>${stopped} stopped<//>`}`;
}

const serves = (pod) => pod.status?.hostIP && !isFinished(pod) && podState(pod) !== "Unknown";

/** [text, URL] of each published port. There is no URL if a browser elsewhere cannot use the port. */
const published = (pods) => pods.filter(serves).flatMap(({ spec, status }) =>
  spec.containers.flatMap(({ ports = [] }) => ports).filter((port) => port.hostPort).map(({ hostIP, hostPort, containerPort, protocol = "TCP" }) => {
    const address = `${bracketed(hostIP || status.hostIP)}:${hostPort}`;
    if (protocol !== "TCP") return [`${address}/${protocol.toLowerCase()}`];
    if (/^(127\.|::1$)/.test(hostIP)) return [`${address} on ${spec.nodeName}`];
    return [address, `${containerPort % 1000 === 443 ? "https" : "http"}://${address}/`];
  }));

/** [text, URL] of each host and path of Ingresses. A path that is a pattern leads to its fixed start. */
const routed = (routes, ports) => routes.flatMap(({ metadata, spec, status }) => (spec.rules ?? []).flatMap(({ host, http }) => {
  const notes = metadata.annotations ?? {};
  const secure = spec.tls?.length > 0 || notes["nginx.ingress.kubernetes.io/force-ssl-redirect"] === "true";
  const usual = secure ? 443 : 80, port = ports[Number(secure)];
  const name = host ?? bracketed(status?.loadBalancer?.ingress?.[0]?.ip ?? "");
  return (name ? http?.paths ?? [] : []).map(({ path = "/" }) => {
    const start = path.replaceAll("\\.", ".").replace(/\.?[*(?[$].*/, "").replace(/^\/?/, "/");
    const address = `${name}${port === usual ? "" : `:${port}`}${start}`;
    return [address.replace(/\/$/, ""), !name.startsWith("*") && `${secure ? "https" : "http"}://${address}`];
  });
}));

function Addresses({ pods, routes }) {
  const { routePorts = [80, 443] } = useConnection(); // Those of the serving node stand for all.
  return [...new Map([...routed(routes, routePorts), ...published(pods)])].map(([text, url]) => html`
    <div key=${text}>${url ? html`<a href=${url} target="_blank" rel="noreferrer">${text}</a>` : text}</div>`);
}

function Card({ project }) {
  const verdictOf = useVerdicts();
  return html`<article class="card service" aria-label="Project ${project.name}">
    <div class="row"><h2><a href="#/projects/${project.name}">${project.name}</a></h2><span class="push" /><${ProjectState} project=${project} /></div>
    <dl class="pairs">${project.workloads.map((workload) => {
      const { state, tone = "muted" } = stateOf(workload, project, verdictOf);
      return html`<dt><span class="mark ${tone}" role="img" aria-label=${state} />${servicesOf(workload).join(", ")}</dt>
        <dd>${state === "Completed" ? state : progress(workload)}</dd>`;
    })}</dl>
    <div class="addresses"><${Addresses} ...${project} /></div>
    <${ProjectActions} project=${project} />
  </article>`;
}

function Project({ project, dataLists }) {
  const verdictOf = useVerdicts();
  const states = new Map(project.workloads.map((each) => [each, stateOf(each, project, verdictOf)]));
  const pods = (workload) => podsOf(workload, project);
  const columns = [
    ["Service", (w) => html`<${ObjectLink} object=${w}>${servicesOf(w).join(", ")}<//>`],
    ["State", (w) => states.get(w).state && html`<${Badge} tone=${states.get(w).tone}>${states.get(w).state}<//>`],
    ["Pods", (w) => (["Stopped", "Completed"].includes(states.get(w).state) ? "" : progress(w))],
    ["Host", (w) => [...new Set(pods(w).map(({ spec }) => spec.nodeName))].join(", ")],
    ["Restarts", (w) => pods(w).reduce((sum, pod) => sum + restarts(pod), 0)],
    ["Image", (w) => imagesOf(w, project.memberOf(w).runningImages)],
    ["Addresses", (w) => html`<${Addresses} pods=${pods(w)} routes=${project.routes.filter((r) => servicesOf(w).includes(serviceOf(r)))} />`],
    ["", (w) => html`<${ProjectActions} project=${project} one=${w} />`],
  ];
  const faults = [...project.workloads, ...project.routes, ...project.claims].map((object) => [object, verdictOf(object.kind, object.metadata)])
    .filter(([, { state }]) => state === "Unsettled")
    .filter(([{ kind }, { reason }], n, all) => kind !== "PersistentVolumeClaim" || all.findIndex(([, other]) => other.reason === reason) === n);
  const notices = faults.map(([object, { reason, remedy }]) => html`<div class="notice bad fault">
    <p><${ObjectLink} object=${object} />: <${Prose} text=${reason} /></p><${Remedy} text=${remedy} /></div>`);
  const followLostHost = project.data?.lostHosts.length > 0 && faults.length > 0; // That has a notice of its own.
  const services = html`
    ${followLostHost ? html`<details class="fault"><summary>Other problems (${faults.length})</summary>${notices}</details>` : notices}
    <${Section} title="Services">${project.workloads.length ? html`<${Table} label="Services" rows=${project.workloads} columns=${columns} />`
      : html`<p class="muted">It has no services now. To run them, use <code>edgek compose up -d</code> in its folder.</p>`}<//>`;
  return html`<p class="muted object-kind">${project.compose ? "Compose project" : "Project"}</p>
    <div class="row object-head"><h1>${project.name}</h1><${ProjectState} project=${project} /><${ProjectActions} project=${project} /></div>
    ${project.data ? html`<${ProjectData} project=${project} lists=${dataLists}>${services}<//>` : services}
    ${project.workloads.length > 0 && html`<${Updates} key=${project.name} namespace=${project.name} workloads=${project.workloads} />
      <${Section} title="Logs"><${Logs} object=${{ metadata: { name: project.name, namespace: project.name } }} project=${project} /><//>`}`;
}

export default function Projects({ params: [name] }) {
  const dataLists = useDataLists(name);
  const { projects, error } = useProjects(name, dataLists);
  if (name && projects?.length) return html`<${Project} project=${projects[0]} dataLists=${dataLists} />`;
  return html`<h1>${name || "Projects"}</h1>${!projects ? (error ? html`<${ErrorNote} error=${error} />` : html`<${Loading} />`)
    : projects.length ? html`<div class="grid">${projects.map((project) => html`<${Card} key=${project.name} project=${project} />`)}</div>
      <div style=${{ marginTop: "var(--gap)" }}><${Updates} workloads=${projects.flatMap(({ workloads }) => workloads)} /></div>`
    : html`<${Empty}>${name ? "There is no such project." : "There are no projects."} To run one: <code>edgek apply -f compose.yaml</code><//>`}`;
}

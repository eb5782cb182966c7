// The first screen: a card for each project, and for one its services, addresses, restore points and logs.
// Projects with a problem come first.
import { useConnection, useList, useLive, useStatus } from "../api.js";
import { Causes } from "../causes.js";
import { Age, Badge, Empty, ErrorNote, Loading, ObjectLink, Section, Table, count, harmless, html, useState } from "../lib.js";
import { collection } from "../namespaces.js";
import { imageOf } from "../images.js";
import { isFinished, podState, podTemplate, progress, restarts } from "../pods.js";
import { useVerdicts } from "../verdicts.js";
import { Command } from "./command.js";
import { Notice, PROJECTS, ProjectActions, ProjectLogs, Todo, inState, podsOf, serviceOf, servicesOf } from "./project-actions.js";
import { ProjectData, useDataLists } from "./project-data.js";
import { Timeline } from "./timeline.js";
import { Updates } from "./updates.js";

const WORKLOADS = { "/apis/apps/v1": ["deployments", "statefulsets", "daemonsets", "replicasets"],
  "/apis/batch/v1": ["jobs", "cronjobs"], "/api/v1": ["replicationcontrollers"] };
const TONES = { Running: "ok", Failing: "bad", Unreachable: "bad", Starting: "warn", Updating: "warn", Stopping: "warn" };
// A message names only the Compose projects.
const projectsOf = (cause) =>
  [...new Set([...cause.message?.projects ?? [], ...[cause, ...cause.affects].flatMap(({ namespace }) => namespace || [])])];
const bracketed = (host) => (host.includes(":") ? `[${host}]` : host);

/**
 * { projects, error }. The agent says what a project consists of, and is asked again when an object changes.
 * Each of its entries gets the live `workloads`, `pods`, `routes` and `causes`, and `memberOf` for a workload's entry.
 */
function useProjects(namespace = "", dataLists, causes) {
  const list = (base, plural) => useList(collection(base, plural, namespace));
  const lists = [list("/api/v1", "pods"), list("/apis/networking.k8s.io/v1", "ingresses"), list("/api/v1", "persistentvolumeclaims"),
    ...Object.entries(WORKLOADS).flatMap(([base, plurals]) => plurals.map((plural) => list(base, plural)))];
  const path = `${PROJECTS}?namespace=${encodeURIComponent(namespace)}`;
  const { data, error } = useLive(path, [...lists, ...dataLists, useList("/api/v1/nodes"), causes.map(({ id, state }) => id + state).join()]);
  const [pods, routes, , ...workloads] = lists.map(({ items }) => items);
  if (!data || !workloads.some(Boolean) || lists.some((each) => !each.items && !each.forbidden)) {
    return { error: error ?? lists.find((each) => each.error)?.error };
  }
  const byUid = new Map(workloads.flatMap((items = []) => items).map((each) => [each.metadata.uid, each]));
  const projects = data.items.map((entry) => {
    const own = (objects = []) => objects.filter(({ metadata }) => metadata.namespace === entry.name);
    const members = new Map(entry.members.map((member) => [member.uid, member]));
    return { ...entry, workloads: entry.members.flatMap(({ uid }) => byUid.get(uid) ?? []), pods: own(pods), routes: own(routes),
      causes: causes.filter((cause) => projectsOf(cause).includes(entry.name)), memberOf: ({ metadata }) => members.get(metadata.uid) };
  });
  return { projects };
}

/** { state, tone } of a workload. What runs or has a fault shows its verdict. */
function stateOf(workload, { memberOf }, verdictOf) {
  const { state } = memberOf(workload), verdict = verdictOf(workload.kind, workload.metadata);
  if (state === "Running" || verdict.state === "Unsettled") return verdict;
  if (state === "Ended") return verdict.state === "Settled" ? { state: "Completed" } : verdict;
  return { state, tone: TONES[state] };
}

function ProjectState({ project: { state, members, causes } }) {
  const stopped = inState(members, "Stopped").length, problems = inState(causes, "Unsettled").length;
  return html`<${Badge} tone=${TONES[state]}>${state}<//>${state !== "Stopped" && stopped > 0 && html`<${Badge}>${stopped} stopped<//>`}
    ${problems > 0 && html`<${Badge} tone="bad">${count(problems, "problem")}<//>`}`;
}

/** The images that a workload runs, each with its version label unless the tag has that. */
const versionsOf = (workload, { memberOf }) => podTemplate(workload).spec.containers.map((container, n) => {
  const { runningImages, versions } = memberOf(workload);
  const image = imageOf(container, runningImages), version = Object.hasOwn(versions, image) ? versions[image] : "";
  return html`${n > 0 && ", "}<span title=${image}>${image.split("@")[0].split("/").pop()}${!image.includes(version) && ` (${harmless(version)})`}</span>`;
});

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

/** A project that is down has no workloads that a button could start. Only its owner's files bring them back. */
const HowToStart = ({ project: { name, compose } }) => html`<${Command} label="To start it, run this in its folder:">
  ${compose ? `edgek compose -p ${name} up -d` : `edgek apply -n ${name} -f FILE`}<//>`;

function Card({ project, shared }) {
  const verdictOf = useVerdicts();
  const { backup, causes } = project;
  return html`<article class="card project ${inState(causes, "Unsettled").length ? "first" : ""}" aria-label="Project ${project.name}">
    <div class="row"><h2><a href="#/projects/${project.name}">${project.name}</a></h2><${ProjectState} project=${project} /></div>
    <div><${Addresses} ...${project} /></div>
    <dl class="pairs">${project.workloads.map((workload) => {
      const { state, tone = "muted" } = stateOf(workload, project, verdictOf);
      return html`<dt><span class="mark ${tone}" role="img" aria-label=${state} />${servicesOf(workload).join(", ")}</dt>
        <dd>${versionsOf(workload, project)}</dd>`;
    })}${backup && html`<dt>Last backup</dt>
      <dd>${backup.time && html`<${Age} time=${backup.time} /> ago `}<${Badge} tone=${backup.tone}>${backup.state}<//></dd>`}</dl>
    <${Todo} project=${project} causes=${causes.filter((cause) => !shared.includes(cause))} onCard />
    <${project.state === "Down" ? HowToStart : ProjectActions} project=${project} />
  </article>`;
}

/** The files can have passwords, so they are fetched only on request. */
function ComposeFiles({ project: { name, data: changed } }) {
  const [shown, setShown] = useState(false);
  const { data, error } = useLive(shown && `${PROJECTS}/${name}/files`, [changed]);
  return html`<${Section} title="Compose file">
    <p><button onClick=${() => setShown(!shown)}>${shown ? "Hide" : "Show"} the file as last applied</button></p><${ErrorNote} error=${error} />
    ${data?.items.length === 0 && html`<p class="muted">No file is recorded.</p>`}
    ${data?.items.map(({ path, text }) => html`<h3>${harmless(path)}</h3>
      <pre class="preview fault">${harmless(text?.replaceAll("\r\n", "\n") ?? "This file is not recorded.")}</pre>`)}<//>`;
}

function Project({ project, dataLists }) {
  const verdictOf = useVerdicts();
  const states = new Map(project.workloads.map((each) => [each, stateOf(each, project, verdictOf)]));
  const pods = (workload) => podsOf(workload, project);
  const columns = [
    ["Service", (w) => html`<${ObjectLink} object=${w}>${servicesOf(w).join(", ")}<//>`],
    ["State", (w) => states.get(w).state && html`<${Badge} tone=${states.get(w).tone}>${states.get(w).state}<//>`],
    [project.compose ? "Containers" : "Pods", (w) => (["Stopped", "Completed"].includes(states.get(w).state) ? "" : progress(w))],
    ["Host", (w) => [...new Set(pods(w).map(({ spec }) => spec.nodeName))].join(", ")],
    ["Restarts", (w) => pods(w).reduce((sum, pod) => sum + restarts(pod), 0)],
    ["Image", (w) => versionsOf(w, project)],
    ["Addresses", (w) => html`<${Addresses} pods=${pods(w)} routes=${project.routes.filter((r) => servicesOf(w).includes(serviceOf(r)))} />`],
    ["", (w) => html`<${ProjectActions} project=${project} one=${w} />`],
  ];
  const notices = html`<${Todo} project=${project} />`;
  const followLostHost = project.data?.lostHosts.length > 0 && project.causes.length > 0; // That has a notice of its own.
  const services = html`
    ${followLostHost ? html`<details class="fault"><summary>Other problems (${project.causes.length})</summary>${notices}</details>` : notices}
    <${Section} title="Services">${project.workloads.length ? html`<${Table} label="Services" rows=${project.workloads} columns=${columns} />`
      : html`<p class="muted">It has no services now.</p><${HowToStart} project=${project} />`}<//>`;
  return html`<p class="muted object-kind">${project.compose ? "Compose project" : "Project"}</p>
    <div class="row object-head"><h1>${project.name}</h1><${ProjectState} project=${project} /><${ProjectActions} project=${project} /></div>
    ${project.data ? html`<${ProjectData} project=${project} lists=${dataLists}>${services}<//>` : services}
    <${Timeline} plural="namespaces" name=${project.name} version=${project.members} />
    ${project.data?.isAdministrator && (project.compose || project.state === "Down") && html`<${ComposeFiles} project=${project} />`}
    ${project.workloads.length > 0 && html`<${Updates} key=${project.name} namespace=${project.name} workloads=${project.workloads} />
      <${Section} title="Logs"><${ProjectLogs} project=${project} /><//>`}`;
}

export default function Projects({ params: [name] }) {
  const dataLists = useDataLists(name);
  const status = useStatus(), causes = status?.causes ?? [];
  const { projects, error } = useProjects(name, dataLists, causes);
  if (!projects) return error ? html`<${ErrorNote} error=${error} />` : html`<${Loading} />`;
  if (name) return projects.length ? html`<${Project} project=${projects[0]} dataLists=${dataLists} />` : html`<${Empty}>There is no project ${name}.<//>`;
  // A problem of several projects is told once.
  const shared = inState(causes, "Unsettled").filter((cause) => projectsOf(cause).length > 1);
  const others = causes.filter((cause) => cause.state !== "Settling" && !projects.some((project) => project.causes.includes(cause)));
  const problems = inState(others, "Unsettled").length;
  return html`<h1>Projects</h1><${Causes} status=${status} brief />
    ${shared.map((cause) => html`<${Notice} key=${cause.id} cause=${cause} />`)}
    ${others.length > 0 && html`<p class="notice ${problems ? "bad" : "warn"}">
      <a href="#/overview">${problems ? count(problems, "problem") : count(others.length, "warning")} outside the projects</a></p>`}
    ${projects.length ? html`<section class="grid">${projects.map((project) => html`<${Card} key=${project.name} project=${project} shared=${shared} />`)}</section>
      <${Updates} workloads=${projects.flatMap(({ workloads }) => workloads)} />`
    : html`<${Empty}>There are no projects. To run one, use <code>edgek compose up -d</code> in its folder.<//>`}`;
}

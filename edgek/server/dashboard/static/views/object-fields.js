// The summary of an object as fields: what it is, its containers, disks, routes and certificates.
import { useList, useMay } from "../api.js";
import { Load } from "../host-card.js";
import { imageOf, useRunningImages } from "../images.js";
import { Age, ObjectLink, Section, Table, bytes, count, duration, html, quantity } from "../lib.js";
import { isFinished, podState, podTemplate, progress, restarts } from "../pods.js";
import { serviceFields } from "./services.js";

const code = (text) => text && html`<code>${text}</code>`;
const lines = (items) => items?.length > 0 && items.map((item) => html`<div>${item}</div>`);
const ago = (time) => time && html`<${Age} time=${time} /> ago`;
const link = (kind, namespace, name) => name && html`<${ObjectLink} kind=${kind} namespace=${namespace} name=${name} />`;

// Each gives a list of [label, value]. Empty values are left out.
const FIELDS = {
  Pod: (pod, { metadata, spec, status = {} } = pod) => [
    ["Status", podState(pod)],
    ["Address", code(status.podIPs?.map(({ ip }) => ip).join(", ") ?? status.podIP)], ["Restarts", `${restarts(pod)}`],
    ["Claims", lines(spec.volumes?.filter((volume) => volume.persistentVolumeClaim)
      .map((volume) => link("PersistentVolumeClaim", metadata.namespace, volume.persistentVolumeClaim.claimName)))],
  ],
  Node: ({ spec = {}, status: { addresses = [], nodeInfo = {} } = {} }) => [
    ["Address", code(addresses.filter(({ type }) => type.endsWith("IP")).map(({ address }) => address).join(", "))],
    ["Pod range", code(spec.podCIDRs?.join(", ") ?? spec.podCIDR)], ["Version", nodeInfo.kubeletVersion],
    ["System", [nodeInfo.osImage, nodeInfo.architecture].filter(Boolean).join(", ")], ["Runtime", nodeInfo.containerRuntimeVersion],
    ["Taints", lines(spec.taints?.map(({ key, value, effect }) => code(`${key}${value ? `=${value}` : ""}:${effect}`)))],
  ],
  Service: serviceFields,
  Ingress: ({ spec = {}, status }) => [["Class", spec.ingressClassName], ["Addresses", code(addressesOf(status).join(", "))]],
  PersistentVolumeClaim: ({ spec, status }) => [
    ["Status", status?.phase], ["Request", bytes(quantity(spec.resources?.requests?.storage))], ["Class", spec.storageClassName],
    ["Volume", link("PersistentVolume", "", spec.volumeName)],
  ],
  CronJob: ({ spec, status }) => [
    ["Schedule", code([spec.schedule, spec.timeZone].filter(Boolean).join(" "))], ["Status", spec.suspend && "Suspended"],
    ["Last run", ago(status?.lastScheduleTime)], ["Last success", ago(status?.lastSuccessfulTime)],
  ],
  BackupSchedule: ({ spec, status = {} }) => [
    ["Schedule", code([spec.schedule, spec.timeZone].filter(Boolean).join(" "))], ["Repository", code(spec.repository)], ["Status", spec.suspend && "Suspended"],
    ["Last backup", ago(status.lastSuccessTime) ?? "None"], ["Last run", status.phase], ["Last read back", ago(status.lastCheckTime)],
  ],
  GitSource: ({ spec, status }) => [
    ["Repository", code(spec.url)], ["Branch", code(spec.branch)], ["Tag", code(spec.tag)], ["Path", code(spec.path)],
    ["Status", spec.suspend && "Suspended"], ["Commit", code(status?.commit?.slice(0, 12)) ?? "None"],
  ],
  Certificate: ({ metadata, spec, status }) => [
    ["Names", lines(spec.dnsNames)], ["Issuer", spec.issuerRef?.name], ["Secret", link("Secret", metadata.namespace, spec.secretName)],
    ["Expires", expiry({ expires: status?.notAfter }) ?? "Not issued"], ["Renewal", expiry({ expires: status?.renewalTime })],
  ],
  Secret: ({ type }) => [["Type", type]],
};

function Containers({ object, spec }) {
  const { metadata, status = {} } = object, isPod = object.kind === "Pod";
  const runningImages = useRunningImages([object], metadata.namespace)(object);
  const measured = isPod && status.phase === "Running";
  const used = useList(measured && `/apis/metrics.k8s.io/v1beta1/namespaces/${metadata.namespace}/pods`)
    .items?.find((pod) => pod.metadata.name === metadata.name)?.containers;
  const amounts = (resource, format) => ({ name, resources }) => lines([
    [used?.find((each) => each.name === name)?.usage[resource], "used"], [resources?.requests?.[resource], "requested"], [resources?.limits?.[resource], "limit"],
  ].filter(([amount]) => amount !== undefined).map(([amount, what]) => html`${format(quantity(amount))} <span class="muted">${what}</span>`));
  function state({ name }) {
    const { state: { running, waiting, terminated } = {} } =
      [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])].find((each) => each.name === name) ?? {};
    if (running) return html`Running for <${Age} time=${running.startedAt} />`;
    return terminated ? `Exited with code ${terminated.exitCode}` : waiting?.reason;
  }
  const port = ({ name, containerPort, protocol = "TCP", hostPort }) =>
    code(`${name ? `${name}: ` : ""}${containerPort}/${protocol}${hostPort ? `, host port ${hostPort}` : ""}`);
  return html`<${Section} title="Containers"><${Table} label="Containers" rowKey=${({ name }) => name}
    rows=${[...(spec.initContainers ?? []).map((each) => ({ ...each, init: true })), ...spec.containers]} columns=${[
      ["Name", ({ name, init }) => html`${name}${init && html` <span class="muted">init</span>`}`], ["Image", (container) => code(imageOf(container, runningImages))],
      ...(isPod ? [["State", state]] : []), ["Ports", ({ ports }) => lines(ports?.map(port))],
      ["Cores", amounts("cpu", (n) => +n.toFixed(3))], ["Memory", amounts("memory", bytes)],
    ]} /><//>`;
}

function HostLoad({ node }) {
  const { name } = node.metadata;
  const usage = useList("/apis/metrics.k8s.io/v1beta1/nodes").items?.find((each) => each.metadata.name === name)?.usage;
  const pods = useList(useMay("list", "", "pods") && `/api/v1/pods?fieldSelector=spec.nodeName=${name}`).items?.filter((pod) => !isFinished(pod));
  return html`<${Load} node=${node} pods=${pods} usage=${usage} />`;
}

/** One row for each file system that holds volumes or can get some. */
function Disks({ status: { storage = [], volumes = [] } = {} }) {
  const disks = [...Map.groupBy([...storage, ...volumes], (each) => each.fileSystem || each.path)];
  const distinct = (entries, field) => [...new Set(entries.map((each) => each[field]).filter(Boolean))];
  const classes = (entries) => entries.filter((each) => each.storageClass);
  function held([, entries]) {
    const own = entries.filter((each) => each.name);
    return own.length ? `${count(own.length, "volume")}, ${bytes(own.reduce((sum, each) => sum + (each.usedBytes ?? 0), 0))}` : "None";
  }
  return disks.length > 0 && html`<${Section} title="Disks"><${Table} label="Disks" rows=${disks} rowKey=${([key]) => key} columns=${[
    ["Folder", ([, entries]) => html`${lines(distinct(classes(entries).length ? classes(entries) : entries, "path").map(code))}
      ${distinct(entries, "problem").map((problem) => html`<p class="notice bad">${problem}</p>`)}`],
    ["Free", ([, entries]) => entries.filter((each) => each.freeBytes != null).map((each) => bytes(each.freeBytes))[0]],
    ["Volumes", held], ["Classes", ([, entries]) => distinct(entries, "storageClass").join(", ")],
  ]} /><//>`;
}

const addressesOf = (status) => status?.loadBalancer?.ingress?.map((each) => each.ip ?? each.hostname) ?? [];

/** A link only ever has the scheme that is given here, and a host that is a plain name or address. */
function Address({ secure, host = "*", path = "/" }) {
  const origin = `${secure ? "https" : "http"}://${host.includes(":") ? `[${host}]` : host}`;
  if (!/^[a-z0-9.:-]+$/i.test(host) || !URL.canParse(origin)) return `${origin}${path}`;
  return html`<a href=${Object.assign(new URL(origin), { pathname: path }).href} target="_blank" rel="noreferrer">${origin}${path}</a>`;
}

function Routes({ metadata, spec: { rules = [], tls = [], defaultBackend } = {}, status }) {
  const rows = rules.flatMap(({ host, http }) => (http?.paths ?? []).map((path) => ({ ...path, host })));
  if (defaultBackend) rows.push(...[...new Set(rules.length ? rules.map(({ host }) => host) : [undefined])].map((host) => ({ host, pathType: "Default", backend: defaultBackend })));
  const secure = (host) => tls.some(({ hosts }) => !hosts?.length || hosts.includes(host) || hosts.includes(host?.replace(/^[^.]+/, "*")));
  return html`<${Section} title="Routes"><${Table} label="Routes" rows=${rows} rowKey=${(row) => rows.indexOf(row)} columns=${[
    ["Address", ({ host, path }) => html`<${Address} secure=${secure(host)} host=${host || addressesOf(status)[0]} path=${path} />`],
    ["Match", (row) => row.pathType],
    ["Service", ({ backend: { service } }) => service && html`${link("Service", metadata.namespace, service.name)}, port ${service.port?.name ?? service.port?.number}`],
  ]} /><//>`;
}

function expiry({ expires }) {
  const left = (new Date(expires) - Date.now()) / 1000;
  return expires && html`<time datetime=${expires} title=${expires}>${new Date(expires).toLocaleDateString(undefined, { dateStyle: "medium" })}</time>
    ${" "}<span class="muted">${left > 0 ? `in ${duration(left)}` : `${duration(-left)} ago`}</span>`;
}

const Certificates = ({ certificates, namespace }) => html`<${Section} title="Certificates">
  <${Table} label="Certificates" rows=${certificates} rowKey=${(row) => row.secret} columns=${[
    ["Secret", ({ secret }) => link("Secret", namespace, secret)],
    ["Names", ({ names, absent }) => (absent ? html`<span class="muted">${absent}</span>` : lines(names))],
    ["Issuer", (row) => row.issuer], ["Expires", expiry],
  ]} /><//>`;

export function Fields({ object, certificates = [] }) {
  const { kind, metadata } = object;
  const spec = kind === "Pod" ? object.spec : podTemplate(object)?.spec;
  const fields = [...(FIELDS[kind]?.(object) ?? (spec ? [["Status", progress(object)]] : [])), ["Created", ago(metadata.creationTimestamp)]];
  const labels = Object.entries(metadata.labels ?? {});
  return html`<${Section} title="Details">
      <dl class="fields">
        ${fields.filter(([, value]) => value).map(([label, value]) => html`<div key=${label}><dt>${label}</dt><dd>${value}</dd></div>`)}
        ${labels.length > 0 && html`<div class="labels"><dt>Labels</dt><dd>${labels.map((pair) => code(pair.join("=")))}</dd></div>`}
      </dl>
      ${kind === "Node" && html`<${HostLoad} node=${object} />`}
    <//>
    ${spec?.containers && html`<${Containers} object=${object} spec=${spec} />`}
    ${kind === "Node" && html`<${Disks} ...${object} />`}
    ${kind === "Ingress" && html`<${Routes} ...${object} />`}
    ${certificates.length > 0 && html`<${Certificates} certificates=${certificates} namespace=${metadata.namespace} />`}`;
}

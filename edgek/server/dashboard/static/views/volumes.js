// Volumes: use against request, node, replicas and moves. #/volumes/NAMESPACE/CLAIM browses the files.
import { useList, useLive, useMay } from "../api.js";
import { Badge, Empty, ErrorNote, Loading, Meter, ObjectLink, age, bytes, filesHref, html, quantity, useEffect, useState } from "../lib.js";
import { NamespacePicker, collection, useNamespace } from "../namespaces.js";
import { Verdict } from "../verdicts.js";
import { Files } from "./volume-files.js";

const versions = (list) => list.items?.map((item) => item.metadata.resourceVersion).join();

/** An age that counts up by itself. */
function TickingAge({ time }) {
  const [, setNow] = useState();
  useEffect(() => {
    const clock = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(clock);
  }, []);
  return html`<time datetime=${time} title=${time}>${age(time)}</time>`;
}

/** A move that is under way. */
function Move({ volume, progress }) {
  const annotations = volume?.metadata.annotations ?? {};
  if (annotations["edgek.dev/from-copy"]) return html`<p class="notice warn">Its new host is putting the data in place.</p>`;
  const target = /"node": ?"([^"]*)"/.exec(annotations["edgek.dev/move"] ?? "")?.[1];
  if (!target) return null;
  const { reason, message } = volume.status ?? {};
  const text = reason === "Moving" || reason === "MoveStalled" ? message : "starting";
  const { doneBytes, totalBytes } = progress ?? {};
  return html`<div class="notice move ${reason === "MoveStalled" ? "bad" : "warn"}">
    Moving to ${target}: ${text}
    ${totalBytes > 0 && html`<progress value=${doneBytes} max=${totalBytes} aria-label="Progress of the move" />`}
  </div>`;
}

function Replica({ replica: { name, node, time, problem }, namespace }) {
  return html`<div>
    <${ObjectLink} kind="VolumeReplica" namespace=${namespace} name=${name} />${node && ` on ${node}`}${", "}
    ${time ? html`at most <${TickingAge} time=${time} /> old` : "no copy yet"}
    ${problem && html`<p class="notice bad">${problem}</p>`}
  </div>`;
}

/** `item` is an entry of `edgek volume status -o json`. */
function Volume({ item, volume, mayBrowse }) {
  const { namespace, claim, phase, node, usedBytes: used, requestedBytes: requested, replicas = [] } = item;
  const [kind, key] = claim ? ["PersistentVolumeClaim", { namespace, name: claim }] : ["PersistentVolume", { name: item.volume }];
  return html`<article class="card volume">
    <div class="row">
      <h2><${ObjectLink} kind=${kind} ...${key} /></h2>
      <span class="muted">${claim ? namespace : "no claim"}</span>
      <span class="push"><${Verdict} kind=${kind} of=${key} /></span>
    </div>
    <p>${used == null ? `${bytes(requested ?? 0)} requested` : `${bytes(used)} of ${bytes(requested ?? 0)} used`}
      ${used > requested && html` <${Badge}>Over its request<//>`}</p>
    ${used != null && html`<${Meter} value=${used} max=${requested} label="Share of the request in use" />`}
    <dl class="pairs">
      <dt>Status</dt><dd>${phase}</dd>
      ${node && html`<dt>Host</dt><dd><${ObjectLink} kind="Node" name=${node} /></dd>`}
      ${item.shared && html`<dt>Host</dt><dd>Shared between hosts</dd>`}
      ${item.storageClass && html`<dt>Class</dt><dd>${item.storageClass}</dd>`}
      ${item.formerClaim && html`<dt>Former claim</dt><dd>${item.formerClaim}</dd>`}
      ${replicas.length > 0 && html`<dt>Replicas</dt><dd>${replicas.map((replica) => html`
        <${Replica} key=${replica.name} replica=${replica} namespace=${namespace} />`)}</dd>`}
    </dl>
    ${item.problem && html`<p class="notice bad">${item.problem}</p>`}
    <${Move} volume=${volume} progress=${item.moveProgress} />
    ${!item.volume ? html`<p class="muted">It has no volume yet. A claim usually gets one with its first pod.</p>`
      : claim && mayBrowse && html`<a href=${filesHref(namespace, claim)} aria-label="Browse files of ${claim}">Browse files</a>`}
  </article>`;
}

/** What a claim itself tells, for a role that may not ask for the status of volumes. */
const itemOf = ({ metadata, spec, status }) => ({
  namespace: metadata.namespace, claim: metadata.name, volume: spec.volumeName, phase: status?.phase ?? "Pending",
  storageClass: spec.storageClassName, requestedBytes: quantity(spec.resources?.requests?.storage),
});

function VolumeList({ namespace }) {
  const claims = useList(collection("/api/v1", "persistentvolumeclaims", namespace));
  const replicas = useList(collection("/apis/edgek.dev/v1", "volumereplicas", namespace));
  const volumes = useList("/api/v1/persistentvolumes");
  const nodes = useList("/api/v1/nodes"); // They report the bytes in use.
  const changes = [claims, volumes, replicas, nodes].map(versions);
  const { data, error, forbidden } = useLive(`/apis/edgek.dev/v1/volumes/status?${new URLSearchParams({ namespace })}`, changes);
  if (forbidden && claims.forbidden) return html`<${Empty}>Your role does not allow listing claims in the namespace ${namespace}.<//>`;
  const items = forbidden ? claims.items?.map(itemOf) : data?.items;
  if (!items) return error && !forbidden ? html`<${ErrorNote} error=${error} />` : html`<${Loading} />`;
  if (!items.length) {
    return html`<${Empty}>There are no volumes${namespace && ` in the namespace ${namespace}`}. A pod gets one by mounting
      ${" "}a PersistentVolumeClaim: see <code>edgek explain pvc</code><//>`;
  }
  return html`
    ${forbidden && html`<p class="notice">Your role allows seeing these claims, but not their use, replicas or files.</p>`}
    <div class="grid">${items.map((item) => html`
      <${Volume} key=${`${item.namespace}/${item.claim}/${item.volume}`} item=${item} mayBrowse=${!forbidden}
        volume=${volumes.items?.find((volume) => volume.metadata.name === item.volume)} />`)}
    </div>`;
}

function AllVolumes() {
  const claims = useList("/api/v1/persistentvolumeclaims");
  const maySeeAll = !claims.forbidden;
  const [namespace, setNamespace] = useNamespace(maySeeAll);
  // A role that holds only in some namespaces must ask for the status of each by itself.
  const limited = useMay("list", "", "persistentvolumeclaims/files") === false;
  const namespaces = limited && !namespace && claims.items?.length
    ? [...new Set(claims.items.map((claim) => claim.metadata.namespace))] : [namespace];
  return html`
    <div class="toolbar">
      <h1>Volumes</h1>
      <span class="push"><${NamespacePicker} value=${namespace} onChange=${setNamespace} maySeeAll=${maySeeAll} /></span>
    </div>
    ${namespaces.map((each) => html`<section key=${each}><${VolumeList} namespace=${each} /></section>`)}`;
}

export default function Volumes({ params: [namespace, claim], query }) {
  return claim ? html`<${Files} namespace=${namespace} claim=${claim} query=${query} />` : html`<${AllVolumes} />`;
}

// The actions on an object. Each sends the same requests as the command that its dialog shows.
import { Drain } from "./action-drain.js";
import { ActionDialog, MERGE_PATCH, groupOf, pathOf, targetOf, verbPath } from "./action-dialog.js";
import { DeleteJob, DeletePod, Dismiss, RunNow, lossesOf } from "./action-fixes.js";
import { request, response, useKinds, useMay } from "./api.js";
import { ErrorNote, count, html, pluralOf, useEffect, useState } from "./lib.js";

/**
 * The buttons for what can be done to `object` and what the user's role allows. An object's own page
 * also passes the server's `why`, and whether the object is `gone`.
 */
export function Actions({ object, why, gone }) {
  const [opened, setOpened] = useState();
  const { kind, metadata } = object;
  const { scales, revisioned } = useKinds().kinds?.find((k) => k.kind === kind) ?? {};
  const cordoned = Boolean(object.spec?.unschedulable);
  const patch = ["patch", groupOf(object), pluralOf(kind), metadata.namespace];
  // Dismissing a workload also covers the oscillations of its pods.
  const findings = why?.settled.findings ?? why?.causes.filter((c) => c.recurring && c.kind === kind && c.name === metadata.name)
    .map(({ reason }) => ({ evidence: reason })) ?? [];
  const alive = !metadata.deletionTimestamp;
  // The label, the dialog and the permissions of each action. Keys keep the focus on a button.
  const actions = gone ? [] : [
    alive && (findings.length > 0 || lossesOf(object).length > 0) && ["Dismiss", Dismiss, patch],
    alive && kind === "Pod" && runningIn(object).length > 0 &&
      ["Shell", Shell, ["create", "", "pods/exec", metadata.namespace]],
    alive && kind === "CronJob" && ["Run now", RunNow, ["create", "batch", "jobs", metadata.namespace]],
    alive && scales && ["Scale", Scale, patch.with(2, `${pluralOf(kind)}/scale`)],
    alive && revisioned && ["Restart", Restart, patch],
    alive && revisioned && ["Undo", Undo, patch],
    alive && kind === "Node" && [cordoned ? "Uncordon" : "Cordon", Cordon, patch],
    alive && kind === "Node" && ["Drain", Drain, patch, ["create", "", "pods/eviction"]],
    why && ["Edit", Edit, patch],
    alive && kind === "Pod" && ["Delete", DeletePod, patch.with(0, "delete")],
    alive && kind === "Job" && ["Delete", DeleteJob, patch.with(0, "delete")],
  ].filter(Boolean);
  // A dialog acts on the object that it was opened for. Typed text and a shell's output outlast it.
  const same = opened?.uid === metadata.uid && alive && !gone;
  const shown = opened && (same || opened.Dialog === Edit || opened.Dialog === Shell);
  useEffect(() => void (shown || setOpened()), [shown]);
  if (!actions.length && !shown) return null;
  return html`<div class="row actions" role="group" aria-label="Actions on ${metadata.name}">
    ${actions.map(([label, Dialog, ...needs]) => html`<${Allowed} key=${Dialog.name} needs=${needs}>
      <button aria-haspopup="dialog" onClick=${() => setOpened({ Dialog, uid: metadata.uid })}>${label}</button>
    <//>`)}
    ${shown && html`<${opened.Dialog} key="dialog" object=${object} findings=${findings} onClose=${() => setOpened()} />`}
  </div>`;
}

/** The names of a pod's running containers. */
const runningIn = ({ status = {} }) =>
  ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"]
    .flatMap((list) => status[list] ?? []).filter((container) => container.state?.running).map(({ name }) => name);

/** Loads a dialog on first use. */
function Lazy({ file, ...props }) {
  const [{ default: Dialog, error }, setModule] = useState({});
  useEffect(() => void import(file).then(setModule, (error) => setModule({ error })), []);
  if (error) return html`<${ErrorNote} error="This action could not be loaded. Reload the page and try again." />`;
  return Dialog && html`<${Dialog} ...${props} />`;
}
const Edit = (props) => html`<${Lazy} file="./action-edit.js" ...${props} />`;
const Shell = (props) => html`<${Lazy} file="./action-shell.js" running=${runningIn(props.object)} ...${props} />`;

/** Shows its children if the user has all of the permissions. */
function Allowed({ needs: [first, ...rest], children }) {
  if (!useMay(...first)) return null;
  return rest.length ? html`<${Allowed} needs=${rest}>${children}<//>` : children;
}

const Paused = ({ object }) => object.spec.paused && html`<p class="notice warn">
  It is paused. First run <code>edgek rollout resume ${targetOf(object).join(" ")}</code>.</p>`;

/** Sends a merge patch, and returns the server's warnings, if it has any. */
export async function merge(path, patch) {
  const { headers } = await response(path, { method: "PATCH", headers: { "content-type": MERGE_PATCH }, body: JSON.stringify(patch) });
  return headers.get("warning")?.match(/"(?:[^"\\]|\\.)*"/g)?.map((quoted) => JSON.parse(quoted)).join(" ");
}

function Scale({ object, onClose }) {
  const now = object.spec.replicas ?? 1;
  const [text, setText] = useState(String(now));
  const valid = /^\d+$/.test(text);
  const owner = object.metadata.ownerReferences?.find((reference) => reference.controller);
  async function act() {
    const warnings = await merge(`${pathOf(object)}/scale`, { spec: { replicas: Number(text) } });
    return warnings && `It was scaled. ${warnings}`;
  }
  return html`<${ActionDialog} title="Scale ${object.metadata.name}" verb="Scale" act=${act} tone="warn" disabled=${!valid}
    command=${["scale", ...targetOf(object), "--replicas", valid ? Number(text) : "N"]} onClose=${onClose}>
    <p>It is set to ${count(now, "replica")}.
      ${owner && ` ${owner.kind} ${owner.name} controls it and may set the number back.`}</p>
    <label>Replicas <input type="number" min="0" step="1" required value=${text}
      onInput=${(event) => setText(event.target.value)} /></label>
  <//>`;
}

export function restart(object, query = "") {
  const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString().replace(/\.\d+/, "") };
  return request("PATCH", pathOf(object) + query, { spec: { template: { metadata: { annotations } } } }, MERGE_PATCH);
}

function Restart({ object, onClose }) {
  return html`<${ActionDialog} title="Restart ${object.metadata.name}" verb="Restart" act=${() => restart(object)}
    disabled=${object.spec.paused} command=${["rollout", "restart", ...targetOf(object)]} onClose=${onClose}>
    <p>All of its pods are replaced, as its update strategy says.</p>
    <${Paused} object=${object} />
  <//>`;
}

function Undo({ object, onClose }) {
  const [{ revisions, error }, setPlan] = useState({});
  const [picked, setPicked] = useState();
  useEffect(() => void request("GET", verbPath("plan", object)).then(setPlan, (error) => setPlan({ error })), []);
  const number = picked ?? revisions?.at(-2)?.revision;
  const find = (list) => list?.findLast((entry) => entry.revision === number);
  async function act() {
    // The patch replaces the annotations too, so it must be made from the object as it is now.
    const chosen = find((await request("GET", verbPath("plan", object))).revisions);
    if (!chosen) throw new Error(`It no longer has revision ${number}.`);
    if (!chosen.patch) return `It already has the template of revision ${number}.`;
    await request("PATCH", pathOf(object), chosen.patch, "application/json-patch+json");
  }
  return html`<${ActionDialog} title="Roll back ${object.metadata.name}" verb="Undo" act=${act}
    disabled=${object.spec.paused || !find(revisions)} onClose=${onClose}
    command=${["rollout", "undo", ...targetOf(object), ...(number ? ["--to-revision", number] : [])]}>
    <${ErrorNote} error=${error} />
    ${revisions?.length < 2 && html`<p class="notice warn">It has no earlier revision.</p>`}
    ${revisions?.length > 1 && revisions.toReversed().map((entry) => html`<label>
      <input type="radio" name="revision" checked=${entry === find(revisions)} disabled=${!entry.patch}
        onChange=${() => setPicked(entry.revision)} />
      <span>Revision ${entry.revision}${!entry.patch && " (current)"}<br />
        <span class="muted">${[entry.cause, ...entry.images].filter(Boolean).join(", ")}</span></span>
    </label>`)}
    <${Paused} object=${object} />
  <//>`;
}

function Cordon({ object, onClose }) {
  const [cordon] = useState(!object.spec?.unschedulable); // Another user's change must not reverse the dialog.
  const verb = cordon ? "Cordon" : "Uncordon";
  const metadata = { annotations: { "edgek.dev/reboot-cordon": null } }; // A person's cordon outlasts a reboot.
  const act = () => request("PATCH", pathOf(object), { metadata, spec: { unschedulable: cordon || null } }, MERGE_PATCH);
  return html`<${ActionDialog} title="${verb} ${object.metadata.name}" verb=${verb} act=${act}
    command=${[verb.toLowerCase(), object.metadata.name]} onClose=${onClose}>
    <p>${cordon ? "No new pods are placed on it. Its present pods keep running." : "New pods may be placed on it again."}</p>
  <//>`;
}

// Deletes a pod or a Job, runs a CronJob now, and dismisses an oscillation or a claim's lost writes.
import { ActionDialog, MERGE_PATCH, pathOf, targetOf } from "./action-dialog.js";
import { request } from "./api.js";
import { html, objectHref, readable, useState } from "./lib.js";

const TRIES_MAX = 5; // when a claim changes between reading and dismissing it

export function DeletePod({ object, onClose }) {
  const { name, uid, ownerReferences } = object.metadata;
  const owner = ownerReferences?.find((reference) => reference.controller);
  const ended = ["Succeeded", "Failed"].includes(object.status?.phase);
  const act = () => request("DELETE", pathOf(object), { preconditions: { uid } });
  return html`<${ActionDialog} title="Delete ${name}" verb="Delete" danger act=${act}
    command=${["delete", ...targetOf(object)]} onClose=${onClose}>
    <p>Its logs, its emptyDir and ephemeral volumes and the files in its containers are deleted with it.</p>
    ${ended ? null : owner ? html`<p>${owner.kind} ${owner.name} replaces it. Disruption budgets do not hold this back.</p>`
      : html`<p class="notice warn">It has no controller, so nothing replaces it.</p>`}
  <//>`;
}

export function DeleteJob({ object, onClose }) {
  const { name, uid } = object.metadata;
  const act = () => request("DELETE", pathOf(object), { preconditions: { uid }, propagationPolicy: "Background" });
  return html`<${ActionDialog} title="Delete ${name}" verb="Delete" danger act=${act}
    command=${["delete", ...targetOf(object)]} onClose=${onClose}>
    <p>Its pods and their logs are deleted with it.</p>
    ${object.status?.active > 0 && html`<p class="notice warn">It is still running.</p>`}
  <//>`;
}

export function RunNow({ object, onClose }) {
  const { apiVersion, kind, metadata: { name, namespace, uid }, spec } = object;
  // The name stays the same, so that trying again after a lost answer cannot run it twice.
  const [job] = useState(`${name}-${Date.now().toString(36)}`);
  async function act() {
    const { labels, annotations } = spec.jobTemplate.metadata ?? {};
    const metadata = { name: job, labels, annotations: { "cronjob.kubernetes.io/instantiate": "manual", ...annotations },
      ownerReferences: [{ apiVersion, kind, name, uid, controller: true }] };
    await request("POST", `/apis/batch/v1/namespaces/${namespace}/jobs`, { metadata, spec: spec.jobTemplate.spec });
    location.hash = objectHref("jobs", namespace, job);
  }
  return html`<${ActionDialog} title="Run ${name} now" verb="Run now" act=${act} onClose=${onClose}
    command=${["create", "job", job, "--from", `cronjob/${name}`, "-n", namespace]}>
    <p>This starts a Job from its template${spec.suspend && ", although it is suspended"}. The schedule stays as it is.</p>
    ${object.status?.active?.length > 0 && html`<p class="notice warn">
      One of its Jobs is still running. The new one runs beside it, whatever the concurrency policy says.</p>`}
  <//>`;
}

/** The writes that a claim lacks, each as a sentence. */
export function lossesOf({ kind, metadata }) {
  const time = (seconds) => new Date(seconds * 1000).toISOString().replace(/\.\d+/, "");
  const marks = kind === "PersistentVolumeClaim" ? Object.entries(metadata.annotations ?? {}) : [];
  return marks.filter(([key]) => key.startsWith("edgek.dev/loss-")).map(([, text]) => {
    try {
      const { since, until, cause } = JSON.parse(text);
      return `From ${time(since)} to ${time(until)}, because ${cause}.`;
    } catch {
      return `A loss that cannot be read: ${text}`;
    }
  }).sort();
}

export function Dismiss({ object, findings, onClose }) {
  const [losses, setLosses] = useState(lossesOf(object)); // Only those that the user has seen are accepted.
  async function act() {
    for (let tries = 1; ; tries++) {
      const metadata = { annotations: { "edgek.dev/dismissed-at": new Date().toISOString() } };
      if (object.kind === "PersistentVolumeClaim") {
        const claim = await request("GET", pathOf(object));
        metadata.resourceVersion = claim.metadata.resourceVersion;
        if (lossesOf(claim).some((loss) => !losses.includes(loss))) {
          setLosses(lossesOf(claim));
          throw new Error("Another loss was recorded meanwhile, so nothing was accepted. Read the list again.");
        }
      }
      try {
        return await request("PATCH", pathOf(object), { metadata }, MERGE_PATCH);
      } catch (error) {
        if (error.reason !== "Conflict" || tries === TRIES_MAX) throw error;
      }
    }
  }
  const { name, namespace } = object.metadata;
  return html`<${ActionDialog} title=${losses.length ? `Accept the lost writes of ${name}` : `Dismiss ${name}`} act=${act}
    verb=${losses.length ? "Accept the loss" : "Dismiss"} danger=${losses.length > 0} onClose=${onClose}
    command=${["dismiss", ...targetOf(object)]}>
    ${losses.length > 0 && html`<p>This claim lacks any writes of these times:</p>
      <ul class="notice warn" aria-label="Lost writes">${losses.map((loss) => html`<li>${readable(loss)}</li>`)}</ul>
      <p>Once you accept this, it is no longer reported. To look for the writes in other copies first,
        run <code>edgek volume recover ${namespace}/${name}</code>.</p>`}
    ${findings.length > 0 && html`<p>Dismiss this if you have fixed it. If it continues, it is reported again.</p>
      <ul class="notice">${findings.map(({ evidence }) => html`<li>${readable(evidence)}</li>`)}</ul>`}
  <//>`;
}

// The page of one object of any kind.
import { Actions } from "../actions.js";
import { Badge, ErrorNote, Loading, ObjectLink, Section, html, objectHref, useState } from "../lib.js";
import { hasFailed, podTemplate } from "../pods.js";
import { EventsOf } from "./events.js";
import { JobProgress } from "./job-progress.js";
import { Fields } from "./object-fields.js";
import { useInspection } from "./object-live.js";
import { Logs } from "./object-logs.js";
import { SecretValues, Transitions, Tree, Why } from "./object-parts.js";
import { Timeline } from "./timeline.js";

export default function ObjectView({ plural, namespace = "-", name = "", query }) {
  const [reveal, setReveal] = useState(false);
  const { found, gone, revealed, error } = useInspection(plural, namespace, name, reveal);
  if (!found) {
    const where = namespace === "-" ? "" : ` in the namespace ${namespace}`;
    return html`<h1>${name}</h1>${error ? html`<${ErrorNote} error=${error} />` : !gone ? html`<${Loading} />`
      : html`<p class="notice" role="status">This object was not found among the ${plural}${where}.
          It may have been deleted. It appears here if it is created.</p>`}`;
  }
  const { object, why, tree, timeline, yaml, certificates } = found;
  const { kind, metadata } = object;
  const tabs = { summary: "Summary", ...((kind === "Pod" || podTemplate(object)) && { logs: "Logs" }), yaml: "YAML" };
  const tab = Object.hasOwn(tabs, query.get("tab")) ? query.get("tab") : "summary";
  const node = kind === "Pod" && object.spec.nodeName;
  const hasStory = kind === "Node" || kind === "Namespace" || Boolean(podTemplate(object));
  // A host's `why` has figures that change all the time, and that add nothing to its story.
  const version = JSON.stringify([metadata.resourceVersion, why?.settled.state, tree, timeline]);
  return html`<div class="object">
    <p class="muted object-kind">${kind}${metadata.namespace && ` in ${metadata.namespace}`}
      ${node && html`, on <${ObjectLink} plural="nodes" name=${node} />`}</p>
    <div class="row object-head">
      <h1>${metadata.name}</h1>
      ${gone ? html`<${Badge} tone="bad">Deleted<//>` : metadata.deletionTimestamp && html`<${Badge} tone="warn">Being deleted<//>`}
      ${kind === "Node" && object.spec?.unschedulable && html`<${Badge} tone="warn">Cordoned<//>`}
      ${kind === "Secret" && html`<button class="push" disabled=${gone && !reveal} onClick=${() => setReveal(!reveal)}>
        ${reveal ? "Hide values" : "Show values"}</button>`}
      <${Actions} object=${object} why=${why} gone=${gone} />
    </div>
    ${gone && html`<p class="notice bad" role="alert">This ${kind} was deleted. This is how it was last seen.</p>`}
    <nav class="object-tabs" aria-label="Parts of ${metadata.name}">${Object.entries(tabs).map(([key, label]) => html`
      <a href="${objectHref(plural, namespace, name)}?tab=${key}" aria-current=${key === tab ? "true" : undefined}>${label}</a>`)}
    </nav>
    ${tab === "logs" && html`<${Logs} key=${metadata.uid} object=${object} tree=${tree} gone=${gone} />`}
    ${tab === "yaml" && html`<pre class="yaml" tabindex="0" role="region" aria-label="YAML">${revealed && !reveal ? "" : yaml}</pre>`}
    ${tab === "summary" && html`
      ${why && !gone && html`<${Why} why=${why} failed=${hasFailed(object)} />`}
      ${why?.progress && !gone && html`<${JobProgress} namespace=${metadata.namespace} why=${why} />`}
      <${Fields} object=${object} certificates=${certificates} />
      ${kind === "Secret" && html`<${Section} title="Values"><${SecretValues} secret=${object} revealed=${reveal && revealed} /><//>`}
      <div class="object-columns">
        ${tree?.children.length > 0 && !gone && html`<${Section} title="Owners and children"><${Tree} branches=${[tree]} object=${object} /><//>`}
        ${!hasStory && html`<${Section} title="Timeline"><${Transitions} entries=${timeline} /><//>`}
      </div>
      ${hasStory && html`<${Timeline} plural=${plural} namespace=${namespace} name=${name} version=${version} />`}
      <${Section} title="Events"><${EventsOf} object=${object} /><//>`}
  </div>`;
}

// Restart, Stop and Start for a project's workloads. The agent plans the steps, in projects/stopping.py.
import { ActionDialog, pathOf } from "../action-dialog.js";
import { merge, restart } from "../actions.js";
import { request, useMay } from "../api.js";
import { html, useState } from "../lib.js";
import { collection } from "../namespaces.js";
import { podTemplate } from "../pods.js";

export const serviceOf = ({ metadata }) => metadata.labels?.["edgek.dev/compose-service"];

/** The names of the Compose services that a workload runs, or else its own name. */
export const servicesOf = (workload) =>
  (serviceOf(workload) ? podTemplate(workload).spec.containers.map(({ name }) => name) : [workload.metadata.name]);

/** Sends the requests of one step, and returns the server's warnings. */
async function send({ workload, patch, podsToDelete }, query = "") {
  const pods = collection("/api/v1", "pods", workload.metadata.namespace);
  for (const name of podsToDelete) await request("DELETE", `${pods}/${name}${query}`);
  return patch && merge(pathOf(workload) + query, patch);
}

/** The buttons for a project, or for its workload `one`. */
export function ProjectActions({ project, one }) {
  const [verb, setVerb] = useState();
  const { name, workloads, memberOf } = project;
  const allowed = useMay("patch", "apps", "deployments", name);
  const plans = one ? memberOf(one) : project;
  const withWorkloads = (steps) => steps.map((step) => ({ ...step, workload: workloads.find(({ metadata }) => metadata.uid === step.uid) }))
    .filter(({ workload }) => workload);
  const stop = withWorkloads(plans.stop), start = withWorkloads(plans.start);
  const target = one && `${one.kind.toLowerCase()}/${one.metadata.name}`;
  const actions = {
    Restart: { steps: stop.toReversed().filter(({ workload }) => workload.kind === "Deployment"), run: ({ workload }) => restart(workload).then(() => ""),
      command: ["rollout", "restart", target ?? "deployments"], text: "New containers replace those of" },
    Stop: { steps: stop, run: send,
      command: ["stop", target ?? "--all"], text: "These keep their data, and stay stopped through reboots:" },
    Start: { steps: !one || start.some(({ workload }) => workload === one) ? start : [], run: send,
      command: ["start", target ?? "--all"], text: "These start, each after the services that it depends on:" },
  };
  if (!allowed) return null;
  const action = actions[verb], title = one ? servicesOf(one)[0] : name;
  async function act() {
    // A refusal of a later step must not leave the project half stopped or half started.
    if (action.run === send) for (const step of action.steps.slice(1)) await send(step, "?dryRun=All");
    const warnings = [];
    for (const step of action.steps) warnings.push(await action.run(step));
    return warnings.filter(Boolean).join(" ") || undefined;
  }
  return html`<div class="row actions" role="group" aria-label="Actions on ${title}">
    ${Object.entries(actions).map(([label, { steps }]) => (steps.length > 0 || label === verb) && html`
      <button key=${label} aria-haspopup="dialog" onClick=${() => setVerb(label)}>${label}</button>`)}
    ${action && html`<${ActionDialog} key="dialog" title="${verb} ${title}" verb=${verb} act=${act} tone="warn"
      command=${[...action.command, "-n", name]} onClose=${() => setVerb()}>
      <p>${action.text} ${action.steps.flatMap(({ workload }) => servicesOf(workload)).join(", ")}.</p><//>`}
  </div>`;
}

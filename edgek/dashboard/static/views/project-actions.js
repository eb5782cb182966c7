// Restart, Stop and Start for workloads of a Compose project, with the requests of cli/objects/stopping.py.
import { ActionDialog, pathOf } from "../action-dialog.js";
import { merge, restart } from "../actions.js";
import { useMay } from "../api.js";
import { html, useState } from "../lib.js";
import { condition } from "../pods.js";

const STOPPED = "edgek.dev/replicas-before-stop";

export const isStopped = ({ spec }) => Boolean(spec.suspend) || spec.replicas === 0;
export const hasEnded = (workload) => ["Complete", "Failed"].some((type) => condition(workload, type)?.status === "True");
export const servicesOf = ({ spec }) => spec.template.spec.containers.map(({ name }) => name);
const before = ({ metadata }) => Number(/^\d{1,9}$/.exec(metadata.annotations?.[STOPPED])?.[0] ?? 0);

/** Each workload once, after those of `all` that have a container for which it waits. */
const withDependencies = (workloads, all, seen = new Set()) => workloads.flatMap((workload) => {
  if (seen.has(workload)) return [];
  seen.add(workload);
  const waits = workload.spec.template.metadata?.annotations?.["edgek.dev/depends-on"] ?? "";
  const needed = all.filter((other) => servicesOf(other).some((name) => waits.includes(`:${name}=`)));
  return [...withDependencies(needed, all, seen), workload];
});

const set = (workload, replicas, note) => merge(pathOf(workload), {
  metadata: { annotations: { [STOPPED]: note } }, spec: workload.kind === "Job" ? { suspend: !replicas } : { replicas },
});

/** The buttons for a project, or for its workload `one`. */
export function ProjectActions({ project: { name, workloads }, one }) {
  const [verb, setVerb] = useState();
  const allowed = useMay("patch", "apps", "deployments", name);
  const chosen = one ? [one] : workloads, ordered = withDependencies(chosen, workloads);
  const running = ordered.filter((each) => chosen.includes(each) && !isStopped(each) && !hasEnded(each));
  const target = one && `${one.kind.toLowerCase()}/${one.metadata.name}`;
  const actions = {
    Restart: { on: running.filter(({ kind }) => kind === "Deployment"), each: (workload) => restart(workload).then(() => ""),
      command: ["rollout", "restart", target ?? "deployments"], text: "New containers replace those of" },
    Stop: { on: running.toReversed(), each: (workload) => set(workload, 0, String(workload.spec.replicas ?? 1)),
      command: ["stop", target ?? "--all"], text: "These keep their data, and stay stopped through reboots:" },
    Start: { on: one && !isStopped(one) ? [] : ordered.filter((each) => isStopped(each) && (before(each) || each === one)),
      each: (workload) => set(workload, before(workload) || 1, null),
      command: ["start", target ?? "--all"], text: "These start, each after the services that it depends on:" },
  };
  if (!allowed) return null;
  const action = actions[verb], title = one ? servicesOf(one)[0] : name;
  async function act() {
    const warnings = [];
    for (const workload of action.on) warnings.push(await action.each(workload));
    return warnings.filter(Boolean).join(" ") || undefined;
  }
  return html`<div class="row actions" role="group" aria-label="Actions on ${title}">
    ${Object.entries(actions).map(([label, { on }]) => (on.length > 0 || label === verb) && html`
      <button key=${label} aria-haspopup="dialog" onClick=${() => setVerb(label)}>${label}</button>`)}
    ${action && html`<${ActionDialog} key="dialog" title="${verb} ${title}" verb=${verb} act=${act} tone="warn"
      command=${[...action.command, "-n", name]} onClose=${() => setVerb()}>
      <p>${action.text} ${action.on.flatMap(servicesOf).join(", ")}.</p><//>`}
  </div>`;
}

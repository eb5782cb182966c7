// What needs doing in a project, and the buttons that act on it. The agent words the problems and plans the requests.
import { ActionDialog, Modal, pathOf } from "../action-dialog.js";
import { merge, restart } from "../actions.js";
import { request, useLive, useMay } from "../api.js";
import { Named, isOfPart } from "../causes.js";
import { count, harmless, html, useRef, useState } from "../lib.js";
import { collection } from "../namespaces.js";
import { podTemplate } from "../pods.js";
import { Advice, Lines, Prose, toldOf } from "../verdicts.js";
import { Logs } from "./object-logs.js";
import { FailOver } from "./project-recovery.js";

export const PROJECTS = "/apis/edgek.dev/v1/dashboard/projects";
export const inState = (causes, state) => causes.filter((cause) => cause.state === state);
export const podsOf = (workload, { pods, memberOf }) => pods.filter(({ metadata }) => memberOf(workload).pods.includes(metadata.name));
export const serviceOf = ({ metadata }) => metadata.labels?.["edgek.dev/compose-service"];

/** The names of the Compose services that a workload runs, or else its own name. */
export const servicesOf = (workload) =>
  (serviceOf(workload) ? podTemplate(workload).spec.containers.map(({ name }) => name) : [workload.metadata.name]);

const RESTART_PATCH = { metadata: { annotations: { "edgek.dev/stop": "true" } } }; // as in projects/stopping.py

/** Sends the requests of one step, and returns the server's warnings. */
async function send({ workload, patch, podsToDelete = [], podsToRestart = [] }, query = "") {
  const pods = collection("/api/v1", "pods", workload.metadata.namespace);
  for (const name of podsToDelete) await request("DELETE", `${pods}/${name}${query}`);
  for (const name of podsToRestart) await merge(`${pods}/${name}${query}`, RESTART_PATCH);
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
  const restarted = stop.toReversed().filter(({ workload }) => workload.kind === "Deployment");
  const isKept = ({ workload }) => memberOf(workload).keptPods?.length > 0 && memberOf(workload).keptPods.length === memberOf(workload).pods.length;
  const restartOne = ({ workload }, query) =>
    (isKept({ workload }) ? send({ workload, podsToRestart: memberOf(workload).keptPods }, query) : restart(workload, query)).then(() => "");
  const actions = {
    Restart: { steps: restarted, run: restartOne,
      command: ["rollout", "restart", target ?? "deployments"], text: restarted.every(isKept) ? "These stop and start again:" : "New containers replace those of" },
    Stop: { steps: stop, run: send,
      command: ["stop", target ?? "--all"], text: "These keep their data, and stay stopped through reboots:" },
    Start: { steps: !one || start.some(({ workload }) => workload === one) ? start : [], run: send,
      command: ["start", target ?? "--all"], text: "These start, each after the services that it depends on:" },
  };
  if (!allowed) return null;
  const reserved = (one ? [memberOf(one)] : project.members).find((member) => member.reserved);
  const action = actions[verb], title = one ? servicesOf(one)[0] : name;
  async function act() {
    // A refusal of a later step must not leave the action half done.
    for (const step of action.steps.slice(1)) await action.run(step, "?dryRun=All");
    const warnings = [];
    for (const step of action.steps) warnings.push(await action.run(step));
    return warnings.filter(Boolean).join(" ") || undefined;
  }
  return html`<div class="row actions" role="group" aria-label="Actions on ${title}">
    ${Object.entries(actions).map(([label, { steps }]) => (steps.length > 0 || label === verb) && html`
      <button key=${label} aria-haspopup="dialog" onClick=${() => setVerb(label)}>${label}</button>`)}
    ${reserved && html`<span class="muted">Only an administrator can change ${reserved.name}${
      !one && `, because of ${harmless(reserved.reserved)}`}.</span>`}
    ${action && html`<${ActionDialog} key="dialog" title="${verb} ${title}" verb=${verb} act=${act} tone="warn"
      command=${project.compose ? ["compose", "-p", name, verb.toLowerCase(), ...(one ? servicesOf(one) : [])] : [...action.command, "-n", name]} onClose=${() => setVerb()}>
      <p>${action.text} ${action.steps.flatMap(({ workload }) => servicesOf(workload)).join(", ")}.</p><//>`}
  </div>`;
}

function Dismiss({ project: { name }, subject, onClose }) {
  const [lines, setLines] = useState(subject); // Only what the user has seen is accepted.
  async function act() {
    const plan = await request("GET", `${PROJECTS}/${name}/dismissal`);
    setLines(plan.lines);
    if (plan.lines.some((line) => !lines.includes(line))) throw new Error("The list has changed, so nothing was accepted. Read it again.");
    for (const { path, patch } of plan.requests) await merge(path, patch);
  }
  return html`<${ActionDialog} title="Dismiss the reports of ${name}" verb="Dismiss" danger act=${act} command=${["project", "dismiss", name]} onClose=${onClose}>
    <${Lines} lines=${lines} /><p>Once you accept this, it is no longer reported, and a restore point with lost writes may give way to newer ones.</p><//>`;
}

export const ProjectLogs = ({ project }) => html`<${Logs} object=${{ metadata: { name: project.name, namespace: project.name } }} project=${project} />`;

/** The workloads whose logs tell of a cause. Those of two kinds can have the same name. */
const loggedBy = ({ message, kind, name }, { workloads }) => workloads.filter((it) =>
  (message?.service ? serviceOf(it) && servicesOf(it).includes(message.service) : it.kind === kind && it.metadata.name === name));

function ServiceLogs({ project, subject: cause, onClose }) {
  const dialog = useRef();
  const workloads = loggedBy(cause, project), pods = workloads.flatMap((workload) => podsOf(workload, project));
  return html`<${Modal} dialog=${dialog} title="Logs of ${cause.message?.service || cause.name}" wide onClose=${onClose}>
    ${workloads.length > 0 && html`<${ProjectLogs} project=${{ ...project, workloads, pods }} />`}
    <button onClick=${() => dialog.current.close()}>Close</button><//>`;
}

export const Notice = ({ cause, children }) => html`<div class="notice fault todo ${{ Unsettled: "bad", Warning: "warn" }[cause.state] ?? ""}">
  <p class="mark">${!cause.message && cause.kind && html`<${Named} of=${cause} />: `}
    ${!cause.message && isOfPart(cause) && html`<${Named} of=${cause.source} within=${cause.namespace} />: `}<${Prose} text=${cause.message?.happened ?? cause.reason} /></p>
  <${Advice} cause=${cause}>${children}<//></div>`;

const wordsOf = ({ id, recurring, message }) => (message ? JSON.stringify([recurring, { ...message, service: "" }]) : id);
export const distinct = (causes) => [...new Map(causes.map((cause) => [wordsOf(cause), cause])).values()];

/** A project's causes, each with its button. A dialog outlasts its cause. */
export function Todo({ project, causes = project.causes, onCard }) {
  const [dialog, setDialog] = useState();
  const isDismissable = (cause) => cause.recurring || toldOf(cause)?.action === "dismiss";
  const plan = useLive(causes.some(isDismissable) && `${PROJECTS}/${project.name}/dismissal`, [causes.map(({ reason }) => reason).join()]).data;
  const mayReadLogs = useMay("get", "", "pods/log", project.name);
  const button = (label, Dialog, subject) => html`<button aria-haspopup="dialog" onClick=${() => setDialog({ Dialog, subject })}>${label}</button>`;
  const notices = (state) => distinct(inState(causes, state)).map((cause) => html`<${Notice} key=${cause.id} cause=${cause}><div class="row">
    ${toldOf(cause)?.action === "logs" && loggedBy(cause, project).length > 0 && mayReadLogs && button("Logs", ServiceLogs, cause)}
    ${isDismissable(cause) && plan?.requests.length > 0 && button("Dismiss", Dismiss, plan.lines)}</div><//>`);
  const warnings = notices("Warning");
  return html`${notices("Unsettled")}${notices("Settling")}
    ${onCard && project.failOverFrom.map((node) => html`<p>${button(`Fail over from ${node}`, FailOver, node)}</p>`)}
    ${onCard && warnings.length > 0 ? html`<details class="fault"><summary>${count(warnings.length, "warning")}</summary>${warnings}</details>` : warnings}
    ${dialog && html`<${dialog.Dialog} key="dialog" project=${project} subject=${dialog.subject} onClose=${() => setDialog()} />`}`;
}

// The dialogs that snapshot, restore and fail over. Each shows the agent's plan, asks, and follows the agent's work.
import { ActionDialog } from "../action-dialog.js";
import { request } from "../api.js";
import { Badge, ErrorNote, Loading, bytes, harmless, html, useEffect, useState } from "../lib.js";
import { Lines, Prose, Remedy } from "../verdicts.js";
import { Command } from "./command.js";

export const NATIVE = "/apis/edgek.dev/v1";
const POLL_MS = 500;
const REASONS = { BeforeUpdate: "before an update", BeforeRestore: "before a restore", Manual: "by hand" };
const STANDINGS = {
  TakenBack: "Taken back: it has writes that a restore or a rollback undid.",
  Doubtful: "Doubtful: it is from after most of a volume's files were removed.",
  Future: "In the future: it is dated after now, so a host's clock is wrong.",
};

export const reasonOf = ({ reason }) => REASONS[reason] ?? reason.replace(/\B[A-Z]/g, " $&").toLowerCase();
export const versions = (images) => [...new Set(images.map(({ image, version, digest }) =>
  `${image.split("@")[0].split("/").pop()} (${version || digest.split(":").pop().slice(0, 7)})`.replace(" ()", "")))].join(", ");

/** What a person must know before choosing a point, apart from what it lacks. */
export const cautionsOf = ({ foreign, partial, standing, partTimes = {} }) => [STANDINGS[standing], foreign && "It is from another cluster.",
  partial && "That backup is incomplete.",
  ...Object.entries(partTimes).map(([claim, time]) => `Its part ${claim} is of ${time}.`)];

const placeOf = (claim) => claim.folder || `volume ${claim.name}`;
const unreadyLines = (unready) => unready.map(({ workload, reason }) => `${workload} is not ready: ${reason}`);
/** A slow answer has already begun with the status 200 when its work fails. */
async function post(path) {
  const answer = await request("POST", path);
  if (answer.problem) throw new Error(answer.problem);
  return answer;
}

/**
 * { plan, state, follow, waiting }. `plan` is the dry run of a POST to `path`, and `waiting` is shown until then.
 * `follow` asks for the `state` until `isOver` accepts it, through outages, while the dialog is open.
 */
function useOperation(path) {
  const [{ plan, error }, setPlan] = useState({});
  const [state, setState] = useState();
  const [dialog] = useState({ isOpen: true });
  useEffect(() => {
    post(`${path}dryRun=All`).then((plan) => setPlan({ plan }), (error) => setPlan({ error }));
    return () => (dialog.isOpen = false);
  }, []);
  async function follow(statePath, isOver) {
    while (dialog.isOpen) {
      try {
        const current = await request("GET", statePath);
        setState(current);
        if (isOver(current)) return current;
      } catch (failure) {
        if (failure.status && failure.status !== 503) throw failure;
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
    throw new Error("The dialog was closed.");
  }
  return { plan, state, follow, waiting: !plan && (error ? html`<${ErrorNote} error=${error} />` : html`<${Loading} />`) };
}

/** Sends a project's request, and returns the path of its state and that state once it is done. */
async function carryOut(name, path, follow) {
  const statePath = `${NATIVE}/projects/${name}/requests/${(await post(path)).request}`;
  const state = await follow(statePath, ({ outcome }) => outcome);
  if (state.outcome !== "Done") throw new Error(`Nothing was changed: ${state.problem}. ${state.remedy}`);
  return [statePath, state];
}

const Progress = ({ state }) => state && !state.outcome && html`<div class="notice" role="status">
  <${Prose} text=${state.awaited || "in progress"} />${state.copiedBytes > 0 && ` (${bytes(state.copiedBytes)} copied)`}
  <${Remedy} text=${state.remedy} /></div>`;

export function Snapshot({ name, onClose }) {
  const path = `${NATIVE}/projects/${name}/snapshot?`;
  const { plan, state, follow, waiting } = useOperation(path);
  const act = async () => `Took the restore point ${(await carryOut(name, path, follow))[1].point}.`;
  return html`<${ActionDialog} title="Take a snapshot of ${name}" verb="Take a snapshot" goesOn act=${act} disabled=${!plan}
    command=${["project", "snapshot", name]} onClose=${onClose}>
    ${waiting || html`<p>The containers are frozen for the last part of the copy, or restarted if that takes too long.</p>
      <${Lines} lines=${[`It has ${plan.claims.join(", ")}.`, ...plan.lacks.map((lack) => `It lacks ${lack}.`)]} />`}
    <${Progress} state=${state} />
  <//>`;
}

function RestorePlan({ plan: { project, point, claims, changes, notes, replaces, fetch } }) {
  const change = ({ workload, from, to }) => `${workload}: ${versions(from) === versions(to) ? "the same image, with its earlier settings" : `${versions(from)} → ${versions(to)}`}`;
  return html`<p><${Prose} text="This stops ${project} and puts it back to ${[versions(point.versions), `its data of ${point.takenAt}`].filter(Boolean).join(" with ")}:" /></p>
    <${Lines} lines=${[...claims.map((claim) => `${placeOf(claim)}: everything written since then is rewound`), ...changes.map(change),
      ...notes, ...cautionsOf(point), fetch?.nodes.length > 0 && `It is first copied to ${fetch.nodes.join(", ")}. Keep this tab open meanwhile.`]} />
    ${replaces && html`<p>This takes the place of the unfinished restore to ${replaces.target}.</p>`}
    ${replaces && !replaces.undoPoint ? html`<p class="notice bad">That restore did not save the present data, so you cannot undo this.</p>`
      : html`<p>The present is saved as a restore point first, so you can undo this.</p>`}`;
}

export function Restore({ name, subject: point, openRestore, onClose }) {
  const path = `${NATIVE}/projects/${name}/restore?point=${encodeURIComponent(point)}&`;
  const { plan, state, follow, waiting } = useOperation(path);
  const needsTerminal = plan?.lostNodes || plan?.needsHomeOn;
  const isDone = state?.outcome === "Done";
  async function act() {
    // With `takenAt`, the agent refuses a replica that was renewed after the plan was shown.
    const [statePath] = await carryOut(name, `${path}confirmed=true&takenAt=${plan.point.takenAt}`, follow);
    // The way back is offered at once, because it matters most if the services do not start.
    follow(statePath, ({ unready }) => !unready.length).catch(() => {});
    return `The data and versions of ${name} are restored. Your Compose and env files were not changed.`;
  }
  return html`<${ActionDialog} title="Restore ${name}" verb="Restore" danger goesOn act=${act} disabled=${!plan || needsTerminal}
    command=${["project", "restore", name, point]} onClose=${onClose}
    more=${isDone && state.point && html`<button type="button" class="other" onClick=${openRestore(state.point)}>Undo</button>`}>
    ${waiting || (isDone ? html`<${Lines} lines=${[...state.notes, ...(state.unready.length ? unreadyLines(state.unready) : ["Every service that should run is ready."]),
      state.point && `${state.point} has what was rewound.`, !state.confirmed && `To keep this, run \`edgek project dismiss ${name}\`.`]} />`
      : needsTerminal ? html`<p class="notice warn">The project needs a new home, which takes root on a host. Use the command below.</p>`
      : html`<${RestorePlan} plan=${plan} />`)}
    <${Progress} state=${state} />
  <//>`;
}

function ProjectFailover({ item: { project, state, node, takenAt, final, claims, lines, problem, unready, command } }) {
  const losses = claims.map((claim) => `${placeOf(claim)}: ${final ? "nothing" : claim.readOnly ? "what was changed on the host since then" : "what was written since then"} is lost`);
  const fate = state === "Stays" ? ["It cannot fail over."] : [`It goes on from its replica on ${node}, taken at ${takenAt}.`, ...losses];
  return html`<h3>${project} <${Badge} tone=${{ Done: "ok", Stays: "bad" }[state] ?? "warn"}>${state}<//></h3>
    <${Lines} lines=${[...fate, problem, ...lines, ...unreadyLines(unready)]} />
    ${command && html`<${Command} label="Afterwards:">${harmless(command)}<//>`}`;
}

export function FailOver({ subject: node, onClose }) {
  const [id] = useState(() => Math.random().toString(36).slice(2)); // The plan's check of the replicas counts for the failover.
  const path = `${NATIVE}/failovers/${encodeURIComponent(node)}?id=${id}&`;
  const { plan, state, follow, waiting } = useOperation(path);
  const [isOff, setOff] = useState(false);
  const shown = state ?? plan;
  async function act() {
    const begun = await post(path);
    const end = await follow(path, ({ projects }) => !projects.some((item) => ["Switching", "Starting"].includes(item.state)));
    const failed = [...begun.projects, ...end.projects].find((item) => item.problem);
    if (failed) throw new Error(`${failed.project} has not failed over: ${failed.problem}`);
    return end.switchedOff ? `The cluster goes on without ${node}.` : `${node} is reachable again.`;
  }
  return html`<${ActionDialog} title="Fail over from ${node}" verb="Fail over" danger goesOn act=${act} disabled=${!plan || !isOff}
    command=${["node", "failover", node]} onClose=${onClose}>
    ${waiting || html`${shown.projects.map((item) => html`<${ProjectFailover} key=${item.project} item=${item} />`)}
      ${shown.takesOver.length > 0 && html`<p>The other hosts take over ${harmless(shown.takesOver.join(", "))}.</p>`}
      ${!state && html`<p class="notice warn">If ${node} is only cut off, it goes on running its projects, and their data diverges.</p>
        <label><input type="checkbox" checked=${isOff} onChange=${(event) => setOff(event.target.checked)} /> ${node} is switched off</label>`}`}
  <//>`;
}

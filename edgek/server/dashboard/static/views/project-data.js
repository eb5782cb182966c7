// A project's protection, and its restore points on a timeline. The agent says what the user may do with them.
import { useList, useLive } from "../api.js";
import { Badge, ErrorNote, Section, bytes, harmless, html, useState } from "../lib.js";
import { collection } from "../namespaces.js";
import { Prose, Remedy } from "../verdicts.js";
import { Command } from "./command.js";
import { FailOver, NATIVE, Restore, Snapshot, cautionsOf, reasonOf, versions } from "./project-recovery.js";

const SHOWN_AT_FIRST = 8;
const STORES = { local: "Snapshot", replica: "Replica", backup: "Backup" };

/** The live lists after whose changes the agent is asked again about a project's data. */
export const useDataLists = (name) => [...["restorepoints", "projecthistories", "volumereplicas"].map((plural) => name && collection(NATIVE, plural, name)),
  `${NATIVE}/backupschedules`].map((path) => useList(path));

function Point({ point, onRestore }) {
  const { name, takenAt, store = "local", nodes, sizeBytes, lacks, problem, damage } = point;
  // The name has the time in UTC, so only the commands show it.
  const facts = [versions(point.versions), nodes.join(", "), sizeBytes !== null && bytes(sizeBytes)];
  return html`<li class=${store} aria-label=${name}>
    <time datetime=${takenAt}>${new Date(takenAt).toLocaleTimeString()}</time>
    <div><strong>${STORES[store]}</strong> ${reasonOf(point)}
      <div class="muted">${harmless(facts.filter(Boolean).join(" · "))}</div>
      ${[lacks.length > 0 && `It lacks ${lacks.join(", ")}.`, ...cautionsOf(point)].filter(Boolean).map((text) => html`
        <div><span class="mark warn" /><${Prose} text=${text} /></div>`)}
      ${damage && html`<div><span class="mark bad" />${harmless(`It is damaged ${damage}.`)}</div>`}
      ${problem && html`<div><span class="mark bad" />It cannot be restored now: <${Prose} text=${problem} />.</div>`}</div>
    ${onRestore && !problem && html`<button aria-haspopup="dialog" onClick=${onRestore}>Restore</button>`}
  </li>`;
}

function Timeline({ points, restorer }) {
  const [showsAll, setShowsAll] = useState(false);
  const shown = showsAll ? points : points.slice(0, SHOWN_AT_FIRST);
  const dayOf = ({ takenAt }) => new Date(takenAt).toLocaleDateString([], { dateStyle: "full" });
  return html`${[...new Set(shown.map(dayOf))].map((day) => html`<h3>${day}</h3>
      <ol class="points">${shown.filter((point) => dayOf(point) === day).map((point) => html`
        <${Point} key=${point.name} point=${point} onRestore=${restorer(point)} />`)}</ol>`)}
    ${shown.length < points.length && html`<button class="link" onClick=${() => setShowsAll(true)}>Show all ${points.length}</button>`}`;
}

/** { points, unread, error, reading }, with the points of all stores, newest first. */
function usePoints(name, lists) {
  const path = `${NATIVE}/projects/${name}/history?stores=`;
  const near = useLive(`${path}replica`, lists);
  // This request reads the repositories, so only a finished backup, a restore or a change of standings repeats it.
  const schedules = lists.at(-1);
  const finished = schedules.items?.map(({ status }) => status?.lastSuccessTime).join();
  const hasDoubts = near.data && [...near.data.items, ...near.data.otherItems].some(({ standing }) => standing === "Doubtful");
  const far = useLive(near.data && (schedules.items?.length || schedules.forbidden) && `${path}all`, [finished, near.data?.restores.length, hasDoubts]);
  const others = ({ data }, store) => data?.otherItems?.filter((point) => point.store === store) ?? [];
  const isCopy = (point) => point.copyOf || far.data?.items.some(({ name, copyOf }) => name === point.name && copyOf?.startsWith("backup-"));
  const points = near.data && [...others(far, "backup"), ...others(near, "replica"), ...near.data.items.filter((point) => !isCopy(point))]
    .sort((a, b) => a.takenAt.localeCompare(b.takenAt)).reverse();
  return { points, unread: far.data?.unread ?? [], error: near.error ?? far.error, reading: near.loading || far.loading };
}

/** `children` come after what is urgent, and before the rest. */
export function ProjectData({ project: { name, data }, lists, children }) {
  const [dialog, setDialog] = useState();
  const { points, unread, error, reading } = usePoints(name, [data, ...lists]);
  const open = (Dialog, subject) => () => setDialog({ Dialog, subject });
  const mayRestore = (point) => data.isAdministrator || (point.store === "replica" ? data.maySnapshot : data.mayRestore.includes(point.name));
  const restorer = (point) => mayRestore(point) && open(Restore, point.name);
  const { awaited, remedy } = data.activity;
  return html`
    ${data.lostHosts.map(({ node, text }) => html`<div key=${node} class="notice bad row fault">
      <span>${text}</span>
      ${data.isAdministrator && html`<button class="push" aria-haspopup="dialog" onClick=${open(FailOver, node)}>Fail over</button>`}</div>`)}
    ${awaited && html`<div class="notice warn fault" role="status">${name}: <${Prose} text=${awaited} /><${Remedy} text=${remedy} /></div>`}
    ${children}
    <div class="project-data">
      <${Section} title="Protection">
        ${data.protection.map(({ title, state, tone, text, command }) => html`<div role="group" aria-label=${title}>
          <h3>${title} <${Badge} tone=${tone}>${state}<//></h3><p><${Prose} text=${text} /></p>
          ${command && html`<${Command} label="On a host:">${command}<//>`}</div>`)}
        ${data.notes.map((note) => html`<p class="muted">${harmless(note)}</p>`)}
      <//>
      <${Section} title="Restore points">
        ${data.maySnapshot && html`<button aria-haspopup="dialog" onClick=${open(Snapshot)}>Take a snapshot</button>`}
        ${points && html`<${Timeline} points=${points} restorer=${restorer} />`}
        ${(reading || points?.length === 0) && html`<p class="muted">${reading ? "Looking for restore points…" : "There is no restore point."}</p>`}
        ${unread.map((note) => html`<p class="muted"><${Prose} text=${note} /></p>`)}
        <${ErrorNote} error=${error} />
      <//>
    </div>
    ${dialog && html`<${dialog.Dialog} key="dialog ${dialog.subject}" name=${name} subject=${dialog.subject}
      openRestore=${(point) => open(Restore, point)} onClose=${() => setDialog()} />`}`;
}

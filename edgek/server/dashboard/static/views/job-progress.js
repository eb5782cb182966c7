// How far a Job has come, in indexes, and where its results are.
import { Section, filesHref, harmless, html } from "../lib.js";

export function JobProgress({ namespace, why: { progress, queue } }) {
  const { total, succeeded, running, starting, copying, queued, failed, unfinished, failedIndexes, results } = progress;
  const counts = [
    ["Succeeded", `${succeeded} of ${total}`], ["Running", `${running}`], ["Starting", starting], ["Copying results", copying],
    ["Held up", progress.away && `${progress.away} (${progress.absences.join(", ")})`], ["Queued", `${queued}`],
    ["Waiting to try again", progress.delayed], ["Failed", failedIndexes ? `${failed} (${failedIndexes})` : `${failed}`], ["Did not finish", unfinished],
  ];
  const shares = [["ok", succeeded], ["bad", failed], ["", running + starting + copying]];
  const lines = [queue, ...progress.causes].filter(Boolean);
  const place = results && `${results.claim}:/${results.folder}`;
  return html`<${Section} title="Progress">
    <div class="job-bar" role="progressbar" aria-label="Ended" aria-valuemax=${total} aria-valuenow=${succeeded + failed}>
      ${shares.map(([tone, count]) => html`<span class=${tone} style=${{ width: `${(100 * count) / (total || 1)}%` }} />`)}
    </div>
    <dl class="fields">
      ${counts.filter(([, value]) => value).map(([label, value]) => html`<div key=${label}><dt>${label}</dt><dd>${value}</dd></div>`)}
      ${results && html`<div><dt>Results</dt><dd>${succeeded + failed > 0
        ? html`<a href=${filesHref(namespace, results.claim, [results.folder])}>${place}</a>`
        : html`${place} <span class="muted">has no finished index yet</span>`}</dd></div>`}
    </dl>
    ${lines.length > 0 && html`<pre class="job-lines">${lines.map(harmless).join("\n")}</pre>`}
  <//>`;
}

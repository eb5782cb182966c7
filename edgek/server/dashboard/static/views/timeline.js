// What happened to a workload, a project or a host, as `edgek why --since` tells it.
import { useLive } from "../api.js";
import { Clock, ErrorNote, Loading, Section, count, harmless, html, readable, useEffect, useRef, useState } from "../lib.js";
import { Command, shellWord } from "./command.js";

const REFRESH_MS = 3000; // Each answer is gathered from all hosts, so the changes within this time share one.
const PERIODS = { 1: "hour", 24: "24 hours", 168: "week", 336: "two weeks" };
const at = (word, time) => time && html` ${word} <${Clock} time=${time} />`;

function Entry({ entry: { time, end, count: times, host, warning, text, quote } }) {
  return html`<li><${Clock} time=${time} /><span class="muted">${harmless(host)}</span>
    <span><span class="mark ${warning ? "warn" : "muted"}" />${readable(text)}${times > 1 && (times > 2 ? `, and again ${times - 1} times` : ", and once again")}${
      at(times === 2 ? "at" : "until", end)}${quote ? html`: <q>${harmless(quote)}</q>` : "."}</span></li>`;
}

/** A project is its Namespace. The answer is read again after `version` has changed, and on request. */
export function Timeline({ plural, namespace = "-", name, version }) {
  const [hours, setHours] = useState(24), [tick, setTick] = useState(), seen = useRef({ version }).current;
  function refresh() {
    seen.timer = undefined;
    setTick({});
  }
  useEffect(() => {
    if (version !== seen.version) seen.timer ??= setTimeout(refresh, REFRESH_MS);
    seen.version = version;
  }, [version]);
  const place = [plural, namespace, name].map(encodeURIComponent).join("/");
  const { data, error, forbidden } = useLive(`/apis/edgek.dev/v1/timeline/${place}?sinceSeconds=${hours * 3600}`, [tick]);
  const { entries, leftOut, missing, next } = data ?? {};
  return html`<${Section} title="Timeline">
    <p class="row"><select aria-label="Period" value=${hours} onChange=${(event) => setHours(event.target.value)}>
      ${Object.entries(PERIODS).map(([value, words]) => html`<option value=${value}>The last ${words}</option>`)}</select>
      <button class="link push" onClick=${refresh}>Refresh</button></p>
    ${forbidden ? html`<p class="muted">Your role does not allow you to see this.</p>` : error ? html`<${ErrorNote} error=${error} />` : !data && html`<${Loading} />`}
    ${data && html`<ol class="story">${entries.map((entry) => html`<${Entry} entry=${entry} />`)}</ol>
      ${entries.length === 0 && html`<p class="muted">Nothing is recorded for this period.</p>`}
      ${leftOut > 0 && html`<p class="muted">Left out: ${count(leftOut, "less important entry", "less important entries")}.</p>`}
      ${missing.map(({ text, start, end }) => html`<p class="notice warn">Missing${at("from", start)}${at("until", end)}: ${readable(text)}.</p>`)}
      ${next && html`<${Command} label=${html`Next (${readable(next.text)}${at("at", next.time)}):`}>${harmless(next.command.map(shellWord).join(" "))}<//>`}`}
  <//>`;
}

// What every view uses: the template tag, Preact's hooks, formatters and small components.
import htm from "./vendor/htm.js";
import { useEffect, useState } from "./vendor/hooks.js";
import { h } from "./vendor/preact.js";

export { Component, Fragment, h, render } from "./vendor/preact.js";
export * from "./vendor/hooks.js";
export const html = htm.bind(h);

// Formatters

/** "1 pod", "2 pods". */
export const count = (n, noun, plural = `${noun}s`) => `${n} ${n === 1 ? noun : plural}`;

/** Seconds as "45s", "12m", "5h" or "3d". */
export function duration(seconds) {
  const s = Math.max(0, Math.floor(seconds));
  if (s < 120) return `${s}s`;
  if (s < 7200) return `${Math.floor(s / 60)}m`;
  return s < 172800 ? `${Math.floor(s / 3600)}h` : `${Math.floor(s / 86400)}d`;
}

/** How long ago an RFC 3339 time was. */
export const age = (time) => (time ? duration((Date.now() - new Date(time)) / 1000) : "");

const inFull = (time) => new Date(time).toLocaleString();

function clock(time) {
  const date = new Date(time);
  return date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : inFull(time);
}

const COLOURS = /\x1b\[[0-9;]*[mK]/g;
const UNSAFE = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

/** Drops colour codes, and shows other control characters and bidirectional overrides as escapes. */
export const harmless = (text) => text.replace(COLOURS, "").replace(UNSAFE, (character) => {
  const code = character.charCodeAt(0).toString(16);
  return code.length > 2 ? `\\u${code.padStart(4, "0")}` : `\\x${code.padStart(2, "0")}`;
});

const UTC_TIME = /(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:Z| UTC)/g;

/** A sentence of the server, which can quote a container. Its times become local, with the date unless it is today. */
export const readable = (text) => harmless(text).replace(UTC_TIME, (_, day, time) => clock(`${day}T${time}Z`));

/** Bytes as "512 B" or "1.5 GiB". */
export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; n >= 1024 && unit < units.length - 1; unit++) n /= 1024;
  return `${+n.toFixed(unit ? 1 : 0)} ${units[unit]}`;
}

const SUFFIXES = { n: 1e-9, u: 1e-6, m: 1e-3, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18,
  Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50, Ei: 2 ** 60 };

/** A Kubernetes quantity ("250m", "1Gi") as a number; 0 if it is missing. */
export function quantity(text) {
  const [, number, suffix] = /^(.*?)([numk]|[KMGTPE]i?)?$/.exec(String(text ?? 0));
  return Number(number) * (SUFFIXES[suffix] ?? 1) || 0;
}

// Links

/** The resource name of a kind: "Ingress" gives "ingresses". */
export function pluralOf(kind) {
  const name = kind.toLowerCase();
  if (name === "endpoints") return name;
  return name.endsWith("s") ? `${name}es` : name.replace(/([^aeiou])y$/, "$1ie") + "s";
}

/** The address of an object's page. */
export const objectHref = (plural, namespace, name) =>
  `#/object/${[plural, namespace || "-", name].map(encodeURIComponent).join("/")}`;

/** A link to an object's page. Give it `object`, or `kind` (or `plural`), `namespace` and `name`. */
export function ObjectLink({ object, kind = object?.kind, plural = pluralOf(kind),
  namespace = object?.metadata.namespace, name = object?.metadata.name, children }) {
  return html`<a href=${objectHref(plural, namespace, name)}>${children ?? name}</a>`;
}

/** Returns [choices, choose]. A view's choices are kept in the address, so that the back button and bookmarks return to them. */
export function useChoices(view, query) {
  const [choices, setChoices] = useState(Object.fromEntries(query));
  useEffect(() => setChoices(Object.fromEntries(query)), [query]);
  return [choices, (change) => {
    const next = Object.entries({ ...choices, ...change }).filter(([, value]) => value);
    history.replaceState(null, "", `#/${view}${next.length ? "?" : ""}${new URLSearchParams(next)}`);
    setChoices(Object.fromEntries(next));
  }];
}

/** Lets the browser save a Blob as a file. */
export function save(blob, name) {
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(blob), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
}

// Components

/** A state as a word with a shape and a colour. `tone` is "ok", "warn", "bad" or "muted". */
export const Badge = ({ tone = "muted", children }) => html`<span class="badge ${tone}">${children}</span>`;

/** The tones of the three verdicts, and of a warning. */
export const VERDICT_TONES = { Settled: "ok", Settling: "warn", Unsettled: "bad", Warning: "warn" };

/** How long ago something happened, with the exact time as a tooltip. */
export function Age({ time }) {
  const [tick, setTick] = useState(0);
  const text = age(time);
  useEffect(() => {
    const timer = setTimeout(() => setTick(tick + 1), text.endsWith("s") ? 1000 : 30000);
    return () => clearTimeout(timer);
  }, [tick, time]);
  return time ? html`<time datetime=${time} title=${inFull(time)}>${text}</time>` : null;
}

/** The time of day, with the date unless it is today. */
export const Clock = ({ time }) => time && html`<time class="muted" datetime=${time} title=${inFull(time)}>${clock(time)}</time>`;

export const Section = ({ title, children }) => html`<section class="card" aria-label=${title}><h2>${title}</h2>${children}</section>`;
export const Loading = () => html`<p class="empty" role="status">Loading…</p>`;
export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;
export const ErrorNote = ({ error }) =>
  error ? html`<p class="notice bad" role="alert">${harmless(error.message ?? String(error))}</p>` : null;

/** The address of a folder or a file. The path is escaped as in JSON, since a URL can hold only valid Unicode. */
export function filesHref(namespace, claim, parts = []) {
  const query = parts.length ? `?${new URLSearchParams({ path: JSON.stringify(parts.join("/")).slice(1, -1) })}` : "";
  return `#/volumes/${encodeURIComponent(namespace)}/${encodeURIComponent(claim)}${query}`;
}

/** A bar that shows `value` out of `max`. */
export function Meter({ value, max, label }) {
  const share = max > 0 ? Math.min(1, value / max) : 0;
  return html`<span class="meter ${share > 0.9 ? "full" : ""}" role="meter" aria-label=${label}
    aria-valuenow=${Math.round(share * 100)}><span style=${{ width: `${share * 100}%` }} /></span>`;
}

/** A table whose rows become cards on a phone. `columns` is a list of [heading, row => cell]. */
export function Table({ columns, rows, rowKey = (row) => row.metadata?.uid, label }) {
  return html`<table class="stack" aria-label=${label}>
    <thead><tr>${columns.map(([heading]) => html`<th scope="col">${heading}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr key=${rowKey(row)}>
      ${columns.map(([heading, cell]) => html`<td data-label=${heading}>${cell(row)}</td>`)}
    </tr>`)}</tbody>
  </table>`;
}

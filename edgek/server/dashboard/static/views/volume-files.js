// The file browser of one claim: folders, a preview of text, and downloads.
import { useMay } from "../api.js";
import { Age, Empty, ErrorNote, Loading, Table, bytes, filesHref, html, save, useEffect, useRef, useState } from "../lib.js";
import { Command, shellWord } from "./command.js";
import { listFolder, readFile } from "./volume-session.js";

const ENTRIES_MAX = 2000;
const PREVIEW_BYTES = 64 << 10;
const DOWNLOAD_BYTES_MAX = 256 << 20; // The browser holds the whole file before it saves it.

// Control characters, those that reorder or hide text, and the stand-ins for bytes that are not UTF-8.
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;
const escaped = (character) => `\\u{${character.codePointAt(0).toString(16)}}`;
const visible = (name) => name.replace(INVISIBLE, escaped);

function partsOf(query) {
  const text = query.get("path") ?? "";
  try {
    return JSON.parse(`"${text}"`).split("/").filter(Boolean);
  } catch {
    return text.split("/").filter(Boolean); // Somebody typed it.
  }
}

/** Reads a folder's entries, or else the start of a file. `text` is null for a binary file. */
async function open(place, signal) {
  const listing = await listFolder(place, ENTRIES_MAX, signal);
  // `ls` of a file gives that one file, and so does a folder with one file. Reading it tells them apart.
  const [only] = listing.entries;
  if (!place.path || listing.entries.length !== 1 || only.type === "directory") return listing;
  const file = await readFile(place, PREVIEW_BYTES, signal);
  if (!file) return listing;
  const content = new Uint8Array(await file.blob.arrayBuffer());
  const text = content.includes(0) ? null : new TextDecoder().decode(content, { stream: file.more });
  return { file: only, text, more: file.more };
}

function Download({ place, name, size }) {
  const [state, setState] = useState({});
  const stop = useRef();
  useEffect(() => () => stop.current?.abort(), []);
  async function download() {
    if (state.busy) return stop.current.abort();
    const { signal } = (stop.current = new AbortController());
    setState({ busy: true });
    try {
      const file = await readFile(place, DOWNLOAD_BYTES_MAX, signal);
      if (!file || file.more) throw new Error("The file has changed. Reload it.");
      save(file.blob, name.replace(INVISIBLE, "_"));
      setState({});
    } catch (error) {
      setState(signal.aborted ? {} : { error });
    }
  }
  if (size > DOWNLOAD_BYTES_MAX) return html`<span class="muted">It is too large for the browser. Use <code>edgek volume cp</code>.</span>`;
  return html`<button onClick=${download}>${state.busy ? "Cancel the download" : "Download"}</button><${ErrorNote} error=${state.error} />`;
}

const Modified = ({ entry }) => html`<${Age} time=${new Date(entry.modified * 1000).toJSON()} /> ago`;

function Preview({ place, name, file, text, more }) {
  return html`
    <div class="toolbar">
      <span class="muted">${bytes(file.sizeBytes)}, modified <${Modified} entry=${file} />${text && more && `. These are its first ${bytes(PREVIEW_BYTES)}.`}</span>
      <span class="push"><${Download} place=${place} name=${name} size=${file.sizeBytes} /></span>
    </div>
    ${text ? html`<pre class="preview" tabindex="0" aria-label="Contents">${text}</pre>`
      : html`<${Empty}>${text === null ? "This file is not text, so it has no preview." : "This file is empty."}<//>`}`;
}

function Folder({ entries, more, hrefOf }) {
  if (!entries.length) return html`<${Empty}>This folder is empty.<//>`;
  const isFolder = (entry) => entry.type === "directory";
  const name = (entry) => ["file", "directory", "link"].includes(entry.type)
    ? html`<a href=${hrefOf(entry.name)}><bdi>${visible(entry.name)}</bdi>${isFolder(entry) && "/"}</a>
        ${entry.target && html`<span class="muted"> → <bdi>${visible(entry.target)}</bdi></span>`}`
    : html`<bdi>${visible(entry.name)}</bdi> <span class="muted">(${entry.type})</span>`;
  return html`
    <${Table} label="Files" rows=${entries.toSorted((a, b) => isFolder(b) - isFolder(a))} rowKey=${(entry) => entry.name} columns=${[
      ["Name", name],
      ["Size", (entry) => (entry.type === "file" ? bytes(entry.sizeBytes) : null)],
      ["Modified", (entry) => html`<${Modified} entry=${entry} />`],
      ["Mode", (entry) => html`<code>${entry.mode} ${entry.uid}:${entry.gid}</code>`],
    ]} />
    ${more && html`<p class="notice">These are the first ${ENTRIES_MAX} entries. The command below lists all.</p>`}`;
}

export function Files({ namespace, claim, query }) {
  const parts = partsOf(query);
  const place = { namespace, claim, path: parts.join("/") };
  const may = useMay("get", "", "persistentvolumeclaims/files", namespace);
  const [read, setRead] = useState({});
  const [reloads, setReloads] = useState(0);
  const crumbs = useRef();
  useEffect(() => {
    if (!may) return;
    const stop = new AbortController();
    // The link that was followed is gone, so the keyboard continues at the path.
    if (document.activeElement === document.body) crumbs.current.focus({ preventScroll: true });
    open(place, stop.signal).catch((error) => ({ error }))
      .then((found) => stop.signal.aborted || setRead({ ...found, path: place.path }));
    return () => stop.abort();
  }, [may, place.path, reloads]);
  const hrefOf = (some) => filesHref(namespace, claim, some);
  const shown = read.path === place.path ? read : {};
  let body = html`<${Loading} />`;
  if (may === false) body = html`<${Empty}>Your role does not allow reading the files of volumes in the namespace ${namespace}.<//>`;
  else if (shown.error) body = html`<${ErrorNote} error=${visible(shown.error.message)} />`;
  else if (shown.file) body = html`<${Preview} ...${shown} place=${place} name=${parts.at(-1)} />`;
  else if (shown.entries) body = html`<${Folder} ...${shown} hrefOf=${(name) => hrefOf([...parts, name])} />`;
  return html`
    <h1>Files of ${claim}</h1>
    <div class="toolbar">
      <nav class="crumbs" aria-label="Path" tabindex="-1" ref=${crumbs}>
        <a href="#/volumes">Volumes</a>
        ${[claim, ...parts].map((name, n) => html` / <a href=${hrefOf(parts.slice(0, n))}
          aria-current=${n === parts.length ? "page" : undefined}><bdi>${visible(name)}</bdi></a>`)}
      </nav>
      <button class="push" onClick=${() => setReloads(reloads + 1)}>Reload</button>
    </div>
    <section class="card files">${body}</section>
    ${visible(place.path) === place.path && html`
      <${Command}>edgek volume ${shown.file ? "cat" : "ls"} ${shellWord(`${claim}:${place.path}`)} -n ${shellWord(namespace)}<//>`}`;
}

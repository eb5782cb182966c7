// Follows the logs of a pod, or of all pods of a workload, merged by time.
import { socket, useConnection, useList, useMay } from "../api.js";
import { Empty, ErrorNote, count, html, save, useEffect, useLayoutEffect, useMemo, useRef, useState } from "../lib.js";
import { podTemplate } from "../pods.js";
import { LINES_MAX, LogBuffer, LogCursor } from "./log-buffer.js";
import { useVisible } from "./object-live.js";

const SOURCES_MAX = 20; // containers that are followed at once
const RETRY_MS = 2000; // after a running container's stream has broken
const OVERLAP_MS = 5000;
const ERROR_CHANNEL = 3;
const ALL = "*";

const namesIn = ({ containers = [], initContainers = [], ephemeralContainers = [] }) =>
  [...containers, ...initContainers, ...ephemeralContainers].map((container) => container.name);
const podsIn = (branch) => (branch.kind === "Pod" ? [branch.name] : branch.children.flatMap(podsIn));

function statusOf({ status = {} }, container) {
  const { containerStatuses = [], initContainerStatuses = [], ephemeralContainerStatuses = [] } = status;
  return [...containerStatuses, ...initContainerStatuses, ...ephemeralContainerStatuses].find(({ name }) => name === container);
}

/** Like `stream`, but over a WebSocket, since a browser has only six plain connections to a site. */
const readLog = (path, onText, signal) => new Promise((resolve, reject) => {
  const opened = socket(path, ["log.edgek.dev"]), decoder = new TextDecoder();
  const close = () => opened.close();
  signal.addEventListener("abort", close);
  opened.onmessage = ({ data }) => {
    const bytes = new Uint8Array(data);
    if (bytes[0] !== ERROR_CHANNEL) return onText(decoder.decode(bytes.subarray(1), { stream: true }));
    const { code, message } = JSON.parse(new TextDecoder().decode(bytes.subarray(1)));
    if (message) reject(Object.assign(new Error(message), { status: code }));
    else resolve();
  };
  opened.onclose = () => {
    signal.removeEventListener("abort", close);
    reject(new Error("The log has stopped arriving."));
  };
});

/** Reads one container's log into its cursor, and again whenever the container starts anew. It draws only its error. */
function Source({ pod: { metadata }, container, status, cursor, previous, onLines }) {
  const [error, setError] = useState();
  const live = useRef({}).current;
  const phase = `${status?.restartCount} ${Object.keys(status?.state ?? {})}`;
  Object.assign(live, { status, phase });
  useEffect(() => void live.wake?.(), [phase]);
  const { epoch } = useConnection();
  const visible = useVisible();
  useEffect(() => {
    if (!visible) return;
    const stop = new AbortController();
    (async () => {
      while (!stop.signal.aborted && !cursor.complete) {
        const began = live.phase, read = cursor.reader();
        if (live.status?.restartCount > live.restarts) cursor.add("The container was restarted.", true);
        live.restarts = live.status?.restartCount;
        const query = new URLSearchParams({ container, previous, follow: !previous, timestamps: true, tailLines: LINES_MAX, kept: "never" });
        // The agent turns this time into an age, which a slow request shifts, so ask for a little more.
        const since = Date.parse(`${cursor.time.slice(0, 19)}Z`) - OVERLAP_MS;
        if (since) query.set("sinceTime", new Date(since).toISOString().replace(".000", ""));
        if (cursor.stamp) query.set("after", cursor.stamp);
        let failed = false;
        setError();
        await readLog(`/api/v1/namespaces/${metadata.namespace}/pods/${metadata.name}/log?${query}`, (text) => {
          read(text);
          onLines();
        }, stop.signal).catch((error) => (failed = error));
        if (stop.signal.aborted) return;
        setError(failed);
        if (!failed) read();
        onLines();
        cursor.complete = previous && !failed;
        if (began !== live.phase) continue;
        await new Promise((resolve) => {
          live.wake = resolve;
          const refused = failed && failed.status >= 400 && failed.status < 500;
          if (failed ? !refused : live.status?.state?.running) setTimeout(resolve, RETRY_MS);
        });
      }
    })();
    return () => stop.abort();
  }, [epoch, visible]);
  return error && html`<p class="notice" role="status">${cursor.source && `${cursor.source}: `}${error.message}</p>`;
}

/** The text with each match of `search` marked. */
function marked(text, search) {
  return search ? text.split(search).map((part, n) => (n % 2 ? html`<mark>${part}</mark>` : part)) : text;
}

/** `sources` is a list of { pod, container, status, label }. The lines of a source that has gone are kept. */
function Log({ name, sources, previous, times, search, state }) {
  const [{ buffer, cursors }] = useState(() => ({ buffer: new LogBuffer(), cursors: new Map() }));
  const [, redraw] = useState();
  const box = useRef(), frame = useRef();
  function onLines() {
    cancelAnimationFrame(frame.current);
    frame.current = requestAnimationFrame(() => redraw(buffer.total));
  }
  // While the user has scrolled up, the lines on screen stay as they are.
  const [held, setHeld] = useState();
  const pattern = useMemo(() => search && new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i"), [search]);
  const kept = held ?? buffer.lines;
  const lines = pattern ? kept.filter(({ source, text }) => pattern.test(text) || pattern.test(source)) : kept;
  useLayoutEffect(() => {
    if (!held) box.current.scrollTop = box.current.scrollHeight;
  }, [held, buffer.total, times, search]);
  function onScroll({ target }) {
    const atEnd = target.scrollHeight - target.scrollTop - target.clientHeight < 8;
    setHeld(atEnd ? undefined : held ?? [...buffer.lines]);
  }
  const download = () => save(new Blob(lines.filter((line) => !line.note)
    .map(({ time, source, text }) => `${time} ${source && `${source} `}${text}\n`)), `${name}${previous ? "-previous" : ""}.log`);
  return html`${sources.map(({ label, ...source }) => {
      const key = `${source.pod.metadata.uid} ${source.container}`;
      if (!cursors.has(key)) cursors.set(key, new LogCursor(buffer, label));
      return html`<${Source} key=${key} ...${source} cursor=${cursors.get(key)} previous=${previous} onLines=${onLines} />`;
    })}
    <pre class="log" ref=${box} tabindex="0" role="log" aria-live="off" aria-label="Log of ${name}" onScroll=${onScroll}>${
      lines.map((line) => html`<div key=${line.id} class=${line.note ? "note" : undefined}>${
        times && !line.note && html`<span class="muted">${line.time.slice(0, 23)}Z </span>`}${
        line.source && html`<span class="source">${marked(line.source, pattern)} </span>`}${marked(line.text, pattern)}</div>`)}</pre>
    <p class="row muted log-state">
      ${held ? html`Paused while you scroll. <button class="link" onClick=${() => setHeld()}>Jump to the end</button>` : state}
      ${buffer.total === 0 ? sources.length > 0 && " There is no output yet." : pattern && ` ${lines.length} of ${count(kept.length, "line")} shown.`}
      ${buffer.total >= LINES_MAX && ` Only the last ${LINES_MAX} lines are kept.`}
      <button class="push" disabled=${!lines.length} onClick=${download}>Download</button>
    </p>`;
}

function stateOf(sources, previous) {
  const running = sources.filter(({ status }) => status?.state?.running).length;
  const cut = sources.length > SOURCES_MAX ? ` Only the newest ${SOURCES_MAX} of ${sources.length} containers are read.` : "";
  if (previous) return sources.length ? `This is the output from before the last restart.${cut}` : "No container has been restarted.";
  if (!running) return `No container is running.${cut}`;
  return cut || (sources.length > 1 ? `Following ${count(running, "container")}.` : "Following.");
}

/** `object` is a pod or a workload, and `tree` has what it owns. A project gives its `workloads` and their `pods` instead. */
export function Logs({ object, tree, gone, project }) {
  const { kind, metadata: { namespace, name } } = object, isPod = kind === "Pod";
  const templates = isPod ? [object] : (project?.workloads ?? [object]).map(podTemplate);
  const names = [...new Set(templates.flatMap(({ spec }) => namesIn(spec)))];
  const preferred = templates[0].metadata?.annotations?.["kubectl.kubernetes.io/default-container"];
  const [container, setContainer] = useState(project && names.length > 1 ? ALL : names.includes(preferred) ? preferred : names[0]);
  const [times, setTimes] = useState(false), [previous, setPrevious] = useState(false), [search, setSearch] = useState("");
  const allowed = useMay("get", "", "pods/log", namespace);
  const { items = [], error } = useList(!isPod && `/api/v1/namespaces/${namespace}/pods`);
  if (allowed === false) return html`<${Empty}>Your role does not allow you to read logs.<//>`;
  const owned = new Set(project?.pods.map((pod) => pod.metadata.name) ?? (tree ? podsIn(tree) : []));
  const pods = gone ? [] : isPod ? [object] : items.filter(({ metadata, spec }) => spec.nodeName && owned.has(metadata.name))
    .sort((a, b) => b.metadata.creationTimestamp.localeCompare(a.metadata.creationTimestamp));
  const sources = pods.flatMap((pod) => namesIn(pod.spec).filter((each) => [ALL, each].includes(container)).map((each) => ({
    pod, container: each, status: statusOf(pod, each),
    label: project ? `${each}-${pod.metadata.name.slice(-5)}` : [!isPod && pod.metadata.name, container === ALL && each].filter(Boolean).join("/"),
  }))).filter(({ status }) => !previous || status?.restartCount || status?.lastState?.terminated);
  return html`<div class="toolbar filters">
      <label>Container <select value=${container} onChange=${(event) => setContainer(event.target.value)}>
        ${names.map((each) => html`<option>${each}</option>`)}${names.length > 1 && html`<option value=${ALL}>All containers</option>`}</select></label>
      <label title="The output from before the last restart"><input type="checkbox" checked=${previous} onChange=${() => setPrevious(!previous)} /> Previous</label>
      <label><input type="checkbox" checked=${times} onChange=${() => setTimes(!times)} /> Times</label>
      <input class="push" type="search" aria-label="Search" placeholder="Search" value=${search} onInput=${(event) => setSearch(event.target.value)} />
    </div>
    <${ErrorNote} error=${error} />
    <${Log} key="${container} ${previous}" name=${name} sources=${sources.slice(0, SOURCES_MAX)} previous=${previous} times=${times} search=${search}
      state=${gone ? `The ${kind} was deleted.` : stateOf(sources, previous)} />`;
}

// A shell in a container: xterm.js on the WebSocket of pods/exec. Closing the dialog ends the shell.
import { Equivalent, Modal, pathOf } from "./action-dialog.js";
import { request, socket, useConnection } from "./api.js";
import { Badge, html, useEffect, useRef, useState } from "./lib.js";
import fitting from "./vendor/addon-fit.js";
import xterm from "./vendor/xterm.js";

const [STDIN, STDOUT, STATUS, RESIZE] = [0, 1, 3, 4]; // The first byte of a message names its channel.
const PIECE_BYTES = 32_768; // The agent refuses a long paste as one message.
const BEHIND_BYTES_MAX = 4 << 20; // A browser cannot slow a WebSocket down, so output beyond this is skipped.
const NOT_FOUND = 127; // the exit code for a program that does not exist
const KEYS = { Esc: "\x1b", Tab: "\t", "Ctrl-C": "\x03", "↑": "\x1b[A", "↓": "\x1b[B" }; // Phones lack them.
const encoder = new TextEncoder();

// The page's policy forbids <style>, so scripts/vendor-ui makes xterm.js create this element instead.
customElements.define("adopted-style", class extends HTMLElement {
  #sheet = new CSSStyleSheet();
  set textContent(text) { this.#sheet.replaceSync(text); }
  connectedCallback() { document.adoptedStyleSheets = [...document.adoptedStyleSheets, this.#sheet]; }
  disconnectedCallback() { document.adoptedStyleSheets = document.adoptedStyleSheets.filter((s) => s !== this.#sheet); }
});
await new Promise((onload, onerror) => document.head.append(
  Object.assign(document.createElement("link"), { rel: "stylesheet", href: "vendor/xterm.css", onload, onerror })));

/** Draws a terminal that fills `element`. */
function openTerminal(element) {
  const { fontFamily, backgroundColor: background, color: foreground } = getComputedStyle(element);
  const terminal = new xterm.Terminal({ fontFamily, fontSize: 13, theme: { background, foreground }, scrollback: 5000,
    minimumContrastRatio: 4.5, linkHandler: { activate() {} } }); // A container's output opens no links.
  const fit = new fitting.FitAddon();
  terminal.loadAddon(fit);
  terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
  terminal.open(element);
  fit.fit();
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(element);
  terminal.loadAddon({ activate() {}, dispose: () => observer.disconnect() });
  return terminal;
}

/** A browser does not reveal why a WebSocket was refused, but a plain request gets the same refusal. */
async function whyRefused(path) {
  const error = await request("GET", path).catch((error) => error);
  return error.status && error.facts?.cause !== "UpgradeRequired" ? error.message : "The node could not be reached.";
}

/** Connects the terminal to a program, and tells `onState` of it. Returns a function that ends the program. */
function connect(terminal, path, onState) {
  const ws = socket(path, ["v5.channel.k8s.io"]);
  let behind = 0, skipping = false, opened = false, status;
  function send(channel, bytes) {
    for (let at = 0; at < bytes.length && ws.readyState === WebSocket.OPEN; at += PIECE_BYTES) {
      ws.send(Uint8Array.of(channel, ...bytes.subarray(at, at + PIECE_BYTES)));
    }
  }
  const resize = () => send(RESIZE, encoder.encode(JSON.stringify({ Width: terminal.cols, Height: terminal.rows })));
  const listeners = [terminal.onResize(resize), terminal.onData((text) => send(STDIN, encoder.encode(text))),
    terminal.onBinary((text) => send(STDIN, Uint8Array.from(text, (character) => character.charCodeAt(0))))];
  function show(bytes) {
    const skips = behind > BEHIND_BYTES_MAX;
    if (skips && !skipping) terminal.write("\r\n[Some output was skipped, because it came too fast.]\r\n");
    if ((skipping = skips)) return;
    behind += bytes.length;
    terminal.write(bytes, () => (behind -= bytes.length));
  }
  ws.onopen = () => {
    opened = true;
    resize();
    onState({ open: true });
  };
  ws.onmessage = ({ data }) => {
    const [channel] = new Uint8Array(data, 0, 1), body = new Uint8Array(data, 1);
    if (channel === STDOUT) show(body);
    if (channel === STATUS) status = JSON.parse(new TextDecoder().decode(body));
  };
  ws.onclose = async () => {
    const code = status?.status === "Success" ? 0 : status?.details?.causes?.find((c) => c.reason === "ExitCode")?.message;
    if (code !== undefined) onState({ ended: `The shell ended with exit code ${code}.`, missing: Number(code) === NOT_FOUND });
    else onState({ failed: true, ended: status?.message ?? (opened ? "The connection was closed." : await whyRefused(path)) });
  };
  return () => {
    ws.onopen = ws.onmessage = ws.onclose = null;
    ws.close();
    for (const listener of listeners) listener.dispose();
  };
}

export default function Shell({ object, running, onClose }) {
  const { name, namespace, annotations } = object.metadata;
  const preferred = [annotations?.["kubectl.kubernetes.io/default-container"], object.spec.containers[0].name];
  const [container, setContainer] = useState(preferred.find((each) => running.includes(each)) ?? running[0]);
  const [program, setProgram] = useState("sh");
  const [attempt, setAttempt] = useState(0);
  const [{ open, ended, failed, missing }, setState] = useState({});
  const [terminal, setTerminal] = useState();
  const lost = useConnection().state === "lost";
  const dialog = useRef(), screen = useRef();
  useEffect(() => {
    const made = openTerminal(screen.current);
    setTerminal(made);
    return () => setTimeout(() => made.dispose()); // Its own pending timer needs it whole.
  }, []);
  useEffect(() => {
    if (!terminal) return;
    setState({});
    terminal.reset();
    terminal.focus();
    const query = new URLSearchParams({ container, command: program, stdin: true, stdout: true, tty: true });
    return connect(terminal, `${pathOf(object)}/exec?${query}`, setState);
  }, [terminal, container, program, attempt]);

  const choice = (label, value, options, set) => html`<label>${label}
    <select value=${value} onChange=${(event) => set(event.target.value)}>${options.map((each) => html`<option>${each}</option>`)}</select>
  </label>`;
  const [tone, word] = ended ? ["muted", "Ended"] : lost ? ["bad", "No connection"] : open ? ["ok", "Connected"] : ["warn", "Connecting"];
  return html`<${Modal} dialog=${dialog} title="Shell in ${name}" wide onClose=${onClose}>
    <div class="toolbar">
      ${choice("Container", container, [...new Set([...running, container])], setContainer)}
      ${choice("Program", program, ["sh", "bash"], setProgram)}
      <span class="push" role="status"><${Badge} tone=${tone}>${word}<//></span>
    </div>
    <div class="shell" role="region" aria-label="Terminal"><div ref=${screen} /></div>
    <div class="row keys">${Object.entries(KEYS).map(([label, text]) => html`
      <button onClick=${() => { terminal.input(text); terminal.focus(); }}>${label}</button>`)}</div>
    ${ended && html`<p class="notice ${failed ? "bad" : ""}" role="alert">${ended}${missing && html`
      ${" "}If the image has no ${program}, add a container that has a shell:
      ${" "}<code>edgek debug ${name} -n ${namespace} -it --image busybox:1 --target ${container}</code>`}</p>`}
    <${Equivalent} command=${["exec", "-it", name, "-n", namespace, "-c", container, "--", program]} />
    <div class="row buttons">
      <span class="muted other hint">Shift+Tab leaves the terminal.</span>
      ${ended && html`<button onClick=${() => setAttempt(attempt + 1)}>Start again</button>`}
      <button onClick=${() => dialog.current.close()}>Close</button>
    </div>
  <//>`;
}

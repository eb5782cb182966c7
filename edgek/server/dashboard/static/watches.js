// Keeps the one WebSocket that carries all watches, and the objects that it has delivered.
// The messages are described in edgek/server/dashboard/watches.py.

import { loginProblem, response, retireToken, socket } from "./session.js";

const SILENCE_MS = 4000; // The node sends something every second.
const RETRY_MS = 1000;
const DRAW_MS = 50; // Changes within this time are drawn together.
const LINGER_MS = 3000; // The next view often needs the same collections.

/** A value that components listen to. */
class Source {
  listeners = new Set();

  set(value) {
    this.value = value;
    for (const listener of this.listeners) listener();
  }

  listen(listener) {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }
}

const byPath = new Map();
const byId = new Map();
const changed = new Set();
let lastId = 0;
let current; // the WebSocket

function send(message) {
  if (current?.readyState === WebSocket.OPEN) current.send(JSON.stringify(message));
}

class Watch extends Source {
  objects = new Map();

  constructor(path) {
    super();
    this.path = path;
  }

  listen(listener) {
    const stop = super.listen(listener);
    clearTimeout(this.ending);
    if (!this.id) {
      this.id = ++lastId;
      byId.set(this.id, this);
      send({ id: this.id, path: this.path });
    }
    return () => {
      stop();
      if (!this.listeners.size) this.ending = setTimeout(() => this.end(), LINGER_MS);
    };
  }

  end() {
    send({ id: this.id });
    byId.delete(this.id);
    if (byPath.get(this.path) === this) byPath.delete(this.path);
    this.id = undefined;
  }

  receive({ reset, put = [], deleted = [], listed, value, error }) {
    if (reset || error) {
      this.objects = new Map();
      this.listed = false; // The old list stays on the screen until the new one is complete.
    }
    if (error) this.set({ error: error.message, forbidden: error.code === 403 });
    if (value) this.set(value);
    for (const object of put) {
      this.objects.set(`${object.metadata.namespace ?? ""}/${object.metadata.name}`, object);
    }
    for (const name of deleted) this.objects.delete(name);
    this.listed ||= listed;
    if (this.listed) {
      if (!changed.size) setTimeout(draw, this.value ? DRAW_MS : 0);
      changed.add(this);
    }
  }
}

function draw() {
  for (const each of changed) {
    const { objects, listed } = each;
    if (listed) each.set({ items: [...objects.keys()].sort().map((name) => objects.get(name)) });
  }
  changed.clear();
}

/** The shared source for a path. It is subscribed while somebody listens. */
export function watch(path) {
  if (!byPath.has(path)) byPath.set(path, new Watch(path));
  return byPath.get(path);
}

/** `epoch` grows with each reconnection and each change of the user's roles. */
export const connection = new Source();
connection.value = { state: "connecting", connected: false, message: "", epoch: 0 };

function report(state, more) {
  connection.set({ ...connection.value, message: "", ...more, state, connected: state === "connected" });
}

function retry(message) {
  if (connection.value.state !== "lost") report("lost", { message });
  setTimeout(connect, RETRY_MS);
}

async function connect() {
  try {
    // A WebSocket does not tell why it was refused, so a plain request goes first.
    await response("/api", { signal: AbortSignal.timeout(SILENCE_MS) });
  } catch (error) {
    if (error.status !== 401 && error.status !== 403) return retry("The node does not answer.");
    report("unauthorized", { message: loginProblem || error.message });
    for (const each of byId.values()) each.receive({ error: { message: error.message, code: 403 } });
    retireToken();
    return;
  }
  const opened = socket("/apis/edgek.dev/v1/dashboard/watch", ["watch.edgek.dev"]);
  const decoder = new TextDecoder();
  let silence = setTimeout(lost, 2 * SILENCE_MS);
  current = opened;

  function lost() {
    clearTimeout(silence);
    opened.onopen = opened.onmessage = opened.onclose = null;
    opened.close();
    retry("The connection to the node was lost.");
  }

  opened.onclose = lost;
  opened.onopen = () => byId.forEach(({ id, path }) => send({ id, path }));
  opened.onmessage = ({ data }) => {
    clearTimeout(silence);
    silence = setTimeout(lost, SILENCE_MS);
    const message = JSON.parse(decoder.decode(data));
    if (message.node) report("connected", { ...message, epoch: connection.value.epoch + 1 });
    else byId.get(message.id)?.receive(message);
  };
}

connect();

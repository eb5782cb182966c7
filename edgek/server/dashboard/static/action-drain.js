// Shows a node's drain. The agent runs it, with the code of `edgek drain`, while the request stays open.
import { ActionDialog, verbPath } from "./action-dialog.js";
import { request, response, useList } from "./api.js";
import { Badge, ErrorNote, count, html, useEffect, useState } from "./lib.js";

const OPTIONS = [
  ["ignoreDaemonsets", "--ignore-daemonsets", "Leave the pods of DaemonSets running"],
  ["force", "--force", "Also delete pods that no controller will recreate, or whose replacement is not ready in time"],
];

/** Yields the JSON lines of the answer to a POST. */
async function* lines(path, signal) {
  const { body } = await response(path, { method: "POST", signal });
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", piece; !(piece = await reader.read().catch(() => ({ done: true }))).done; ) {
    const whole = (rest + piece.value).split("\n");
    rest = whole.pop();
    yield* whole.map((line) => JSON.parse(line));
  }
}

export function Drain({ object, onClose }) {
  const { name } = object.metadata;
  const [options, setOptions] = useState({});
  const [preview, setPreview] = useState({});
  const [progress, setProgress] = useState(); // the pods, once the drain has begun
  const running = useList(`/api/v1/pods?fieldSelector=${encodeURIComponent(`spec.nodeName=${name}`)}`);
  const uids = running?.items && new Set(running.items.map((pod) => pod.metadata.uid));
  const query = new URLSearchParams(options).toString();
  const [stop] = useState(() => new AbortController());
  useEffect(() => () => stop.abort(), []);
  useEffect(() => {
    let current = true;
    if (!progress) {
      request("GET", `${verbPath("plan", object)}?${query}`).catch((error) => ({ error }))
        .then((answer) => current && setPreview(answer));
    }
    return () => (current = false);
  }, [query, running]);

  async function act() {
    for await (const { pods, state, text, uid } of lines(`${verbPath("drain", object)}?${query}`, stop.signal)) {
      if (state === "Drained") return `${name} is drained. It stays cordoned until you uncordon it.`;
      if (state === "Away") return text;
      if (state === "Stopped") throw new Error(text);
      const change = { evicted: state === "Evicted", blocker: state === "Blocked" && text, moving: state === "Moving" && text };
      setProgress((old) => pods ?? old.map((pod) => (pod.uid === uid ? { ...pod, ...change } : pod)));
    }
    throw new Error(`The connection was lost, which stopped the drain. ${name} stays cordoned. Drain it again to go on.`);
  }

  const pods = progress ?? preview.pods;
  const refusal = !progress && preview.refusal;
  const isGone = (pod) => pod.evicted && uids?.has(pod.uid) === false;
  function state(pod) {
    if (pod.evicted) return isGone(pod) ? ["ok", "Gone"] : ["warn", "Stopping"];
    if (pod.moving) return ["warn", "Moving"];
    return pod.blocker ? ["bad", "Blocked"] : ["muted", "To evict"];
  }
  return html`<${ActionDialog} title="Drain ${name}" verb="Drain" danger stoppable act=${act} onClose=${onClose}
    disabled=${!pods || refusal}
    command=${["drain", name, ...OPTIONS.filter(([key]) => options[key]).map(([, flag]) => flag)]}>
    <p>The node is cordoned. Pods that may run twice get their replacement first, and the others are evicted
      as fast as their disruption budgets allow.
      Closing this dialog stops the drain and leaves the node cordoned.</p>
    ${OPTIONS.map(([key, , label]) => html`<label><input type="checkbox" checked=${options[key]}
      onChange=${(event) => setOptions({ ...options, [key]: event.target.checked })} /> ${label}</label>`)}
    <${ErrorNote} error=${preview.error} />
    ${refusal && html`<p class="notice warn" role="alert">The drain ${refusal.message}. Choose the option above to go on.</p>`}
    ${pods && !refusal && html`
      <p role="status">${progress ? `${pods.filter(isGone).length} of ${count(pods.length, "pod")} gone` : `${count(pods.length, "pod")} to evict`}</p>
      <ul class="evictions">${pods.map((pod) => html`<li key=${pod.uid}>
        <${Badge} tone=${state(pod)[0]}>${state(pod)[1]}<//> ${pod.namespace}/${pod.name}
        ${pod.blocker && html`<div class="muted">${pod.blocker}</div>`}
        ${pod.moving && html`<div class="muted">${pod.moving}</div>`}
        ${pod.pinned && html`<div class="muted">Its volume is on ${name}, so it is down until the node is uncordoned.
          To move it with its volume, run <code>edgek drain ${name} --move-volumes</code>.</div>`}
      </li>`)}</ul>`}
  <//>`;
}

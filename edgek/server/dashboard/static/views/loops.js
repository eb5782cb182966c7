// Control loops: each autoscaler's readings, target and replicas over the last five minutes.
import { stream, useConnection, useList } from "../api.js";
import { Age, Empty, ErrorNote, Loading, ObjectLink, bytes, count, html, useEffect, useState } from "../lib.js";
import { NamespacePicker, collection, useNamespace } from "../namespaces.js";
import { Verdict } from "../verdicts.js";
import { useVisible } from "./object-live.js";
import { Plot } from "./plot.js";

const NUMBER = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });
const FORMATS = {
  bytes,
  cores: (n) => (n && n < 1 ? `${NUMBER.format(n * 1000)}m` : NUMBER.format(n)),
  seconds: (n) => (n < 1 ? `${NUMBER.format(n * 1000)} ms` : `${NUMBER.format(n)} s`),
};

/** The loops' reports, which the agent pushes while this view is on screen. */
function useReports() {
  const [state, setState] = useState({});
  const visible = useVisible();
  const [attempt, setAttempt] = useState(0);
  const { connected, epoch } = useConnection();
  useEffect(() => {
    if (!visible || !connected) return;
    const stop = new AbortController();
    let rest = "";
    const take = (text) => {
      const lines = (rest + text).split("\n");
      rest = lines.pop();
      if (!lines.length) return;
      const { items, message } = JSON.parse(lines.at(-1));
      if (!items) throw new Error(message);
      setState({ reports: items });
    };
    stream("/apis/edgek.dev/v1/autoscaling/loops?watch=true", take, stop.signal)
      .then(() => new Error("The readings have stopped arriving."), (error) => error)
      .then((error) => stop.signal.aborted || setState((old) => ({ ...old, error })));
    return () => stop.abort();
  }, [visible, connected, epoch, attempt]);
  return { ...state, retry: () => setAttempt(attempt + 1) };
}

/** A series in words, for those who cannot see its plot. */
function describe(name, values, format) {
  const known = values.filter((value) => value != null);
  if (!known.length) return `${name}: no reading yet.`;
  return `${name}: between ${format(Math.min(...known))} and ${format(Math.max(...known))}, most recently ${format(known.at(-1))}.`;
}

/** How often the values changed from rising to falling or back. */
function turns(values) {
  const moves = values.slice(1).map((value, n) => Math.sign(value - values[n])).filter(Boolean);
  return moves.slice(1).filter((move, n) => move !== moves[n]).length;
}

function Sensor({ sensor, report, group }) {
  const format = FORMATS[sensor.unit] ?? ((n) => NUMBER.format(n));
  const lines = [{ label: "Reading", colour: "--accent", values: sensor.series }];
  if (sensor.target != null) {
    const each = sensor.targetIsPerReplica;
    const values = report.series.map((replicas) => sensor.target * (each ? replicas : 1));
    lines.push({ label: each ? "Target × replicas" : "Target", colour: "--muted", values, dashed: true, stepped: true });
  }
  return html`
    <h3>${sensor.name} <span class="muted">· target: ${sensor.goal}</span></h3>
    <p class=${sensor.failed ? "notice bad" : "muted"}>${sensor.explanation}${sensor.partial && ` (${sensor.partial})`}</p>
    <${Plot} lines=${lines} step=${report.stepSeconds} unit=${sensor.unit} format=${format} height=${140} group=${group}
      description="${describe(sensor.name, sensor.series, format)} The target is ${sensor.goal}." />`;
}

function Loop({ report }) {
  const { kind, namespace, name, target, series, oscillations, lastAction } = report;
  const group = keyOf(report);
  const replicas = [{ label: "Replicas", colour: oscillations.length ? "--bad" : "--ok", values: series, stepped: true, filled: true }];
  return html`<article class="card loop">
    <div class="row">
      <h2><${ObjectLink} kind=${kind} namespace=${namespace} name=${name} /></h2>
      <span class="muted">${namespace}</span>
      <span class="push"><${Verdict} kind=${kind} of=${report} /></span>
    </div>
    <p class="muted">${kind} for ${target.kind} <${ObjectLink} ...${target} namespace=${namespace} />, read by ${report.node}${report.dryRun && " · dry run"}${report.paused && " · paused"}</p>
    ${oscillations.map(({ evidence, remedy }) => html`<p class="notice bad">Oscillation: ${evidence}. Likely remedy: ${remedy}.</p>`)}
    ${report.sensors.map((sensor) => html`<${Sensor} key=${sensor.name} sensor=${sensor} report=${report} group=${group} />`)}
    <h3>Replicas <span class="muted">· ${report.minReplicas} to ${report.maxReplicas} allowed</span></h3>
    <p class="muted">${report.readyReplicas} of ${report.replicas ?? 0} ready${report.desiredReplicas != null && `, ${report.desiredReplicas} wanted`}${report.reason && `: ${report.reason}`}</p>
    <${Plot} lines=${replicas} step=${report.stepSeconds} unit="replicas" format=${String} height=${110} group=${group}
      description="${describe("Replicas", series, String)} They changed direction ${count(turns(series), "time")}." />
    ${lastAction && html`<p class="muted">Last action, <${Age} time=${lastAction.time} /> ago: ${lastAction.message}</p>`}
  </article>`;
}

const keyOf = ({ kind, namespace, name }) => `${kind}/${namespace}/${name}`;

export default function Loops() {
  const maySeeAll = !useList("/apis/edgek.dev/v1/autoscalers").forbidden;
  const [namespace, setNamespace] = useNamespace(maySeeAll);
  const { reports: all, error, retry } = useReports();
  const reports = all?.filter((report) => !namespace || report.namespace === namespace)
    .sort((a, b) => b.oscillations.length - a.oscillations.length);
  const autoscalers = useList(collection("/apis/edgek.dev/v1", "autoscalers", namespace));
  const horizontal = useList(collection("/apis/autoscaling/v2", "horizontalpodautoscalers", namespace));
  const reported = new Set(reports?.map(keyOf));
  const silent = [["Autoscaler", autoscalers], ["HorizontalPodAutoscaler", horizontal]]
    .flatMap(([kind, list]) => (list.items ?? []).map(({ metadata }) => ({ kind, namespace: metadata.namespace, name: metadata.name })))
    .filter((key) => !reported.has(keyOf(key)));
  const empty = autoscalers.forbidden && horizontal.forbidden
    ? html`<${Empty}>Your role does not allow listing autoscalers in the namespace ${namespace}.<//>`
    : html`<${Empty}>There are no autoscalers${namespace && ` in the namespace ${namespace}`}. To make one, run <code>edgek autoscale deploy/NAME --min 1 --max 5 --cpu 60%</code><//>`;
  return html`
    <div class="toolbar">
      <h1>Control loops</h1>
      <span class="push"><${NamespacePicker} value=${namespace} onChange=${setNamespace} maySeeAll=${maySeeAll} /></span>
    </div>
    ${error && html`<${ErrorNote} error=${error} /><p><button onClick=${retry}>Try again</button></p>`}
    ${!reports ? !error && html`<${Loading} />` : !reports.length && !silent.length ? empty : html`
      ${silent.map((key) => html`<p class="notice warn" key=${keyOf(key)}>${key.kind} <${ObjectLink} ...${key} /> has no
        ${" "}readings: the host that runs its loop did not answer, or has not started it yet.</p>`)}
      <div class="loops">${reports.map((report) => html`<${Loop} key=${keyOf(report)} report=${report} />`)}</div>`}`;
}

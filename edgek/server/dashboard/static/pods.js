// What the overview and the tables say about a pod or a workload. These are facts; verdicts.js has the verdicts.
import { quantity } from "./lib.js";

export const condition = (object, type) => object.status?.conditions?.find((c) => c.type === type);
export const isFinished = (pod) => ["Succeeded", "Failed"].includes(pod.status?.phase);
export const hasFailed = (object) => object.kind === "Pod" && object.status?.phase === "Failed";
export const restarts = (pod) => (pod.status?.containerStatuses ?? []).reduce((n, c) => n + (c.restartCount ?? 0), 0);

/** A pod's status in the words of `edgek get pods`. */
export function podState(pod) {
  const status = pod.status ?? {};
  const away = status.reason === "NodeLost" || status.conditions?.some((c) => c.reason === "NodeStatusUnknown");
  if (status.phase === "Succeeded") return status.reason === "Stopped" ? "Stopped" : "Completed";
  if (status.phase === "Failed") return status.reason || "Failed";
  if (away) return "Unknown";
  if (pod.metadata.deletionTimestamp) return "Terminating";
  if (condition(pod, "Ready")?.status === "True") return "Running";
  for (const { state } of [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])]) {
    const reason = state?.waiting?.reason ?? (state?.terminated?.exitCode ? state.terminated.reason || "Error" : "");
    if (reason) return reason;
  }
  return status.phase === "Running" ? "Not ready" : "Pending";
}

/** The template of a workload's pods. Other objects have none. */
export const podTemplate = ({ spec }) => (spec?.jobTemplate?.spec ?? spec)?.template;

/** The number of indexes in a text such as "7,13,20-22". */
const countIndexes = (text) => text.split(",").map((part) => part.split("-"))
  .reduce((sum, [first, last = first]) => sum + (last - first + 1), 0);

/** How far a workload is, in a few words. */
export function progress(object) {
  const { kind, spec, status = {} } = object;
  if (spec.suspend) return "Suspended";
  if (kind === "CronJob") return spec.schedule;
  if (kind === "Job") {
    const end = ["Failed", "Complete"].find((type) => condition(object, type)?.status === "True");
    return end ?? `${status.succeeded ?? 0} of ${spec.retry ? countIndexes(spec.retry.indexes) : spec.completions ?? 1} done`;
  }
  const wanted = (kind === "DaemonSet" ? status.desiredNumberScheduled : spec.replicas) ?? 0;
  const ready = status.numberReady ?? status.readyReplicas ?? 0;
  return wanted + ready === 0 ? (kind === "DaemonSet" ? "No pods" : "Stopped") : `${ready} of ${wanted} ready`;
}

/** How much "cpu" or "memory" the scheduler reserves for a pod. Sidecars run beside the containers. */
export function requested(pod, resource) {
  let sidecars = 0;
  let peak = 0;
  const of = (container) => quantity(container.resources?.requests?.[resource]);
  for (const container of pod.spec.initContainers ?? []) {
    peak = Math.max(peak, sidecars + of(container));
    if (container.restartPolicy === "Always") sidecars += of(container);
  }
  return Math.max(peak, pod.spec.containers.reduce((sum, container) => sum + of(container), sidecars));
}

// The images that workloads run. After a rollback or a restore, their specs may name others.
import { useLive } from "./api.js";
import { podTemplate } from "./pods.js";

/** A workload's images as text. `running` has those that differ from its spec, by their containers' names. */
export const imagesOf = (workload, running) => (podTemplate(workload)?.spec.containers ?? []).map((each) => imageOf(each, running)).join(", ");
export const imageOf = ({ name, image }, running = {}) => (Object.hasOwn(running, name) ? running[name] : image);

/** Returns workload => `running`. The agent is asked only about workloads with its records, and again when one of those changes. */
export function useRunningImages(workloads, namespace = "") {
  const hasRecord = ({ metadata }) => Object.keys(metadata.annotations ?? {}).some((key) => key.startsWith("record.edgek.dev/"));
  const versions = workloads.filter(podTemplate).filter(hasRecord).map(({ metadata }) => metadata.resourceVersion).join();
  const { data } = useLive(versions && `/apis/edgek.dev/v1/dashboard/projects?namespace=${encodeURIComponent(namespace)}`, [versions]);
  const byUid = new Map(data?.items.flatMap(({ members }) => members.map(({ uid, runningImages }) => [uid, runningImages])));
  return ({ metadata }) => byUid.get(metadata.uid);
}

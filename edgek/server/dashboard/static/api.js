// The page's access to the API: requests with the session's token, and hooks for live data.

import { useEffect, useState } from "./lib.js";
import { request, response } from "./session.js";
import { connection, watch } from "./watches.js";

export { request, response, socket, stream } from "./session.js";

const LOADING = Object.freeze({}); // One object, so that effects can depend on a list.

/** The current value of a source from watches.js. The component is drawn again when it changes. */
function useSource(source) {
  const [, redraw] = useState();
  const drawn = source?.value;
  useEffect(() => {
    if (source && source.value !== drawn) redraw({});
    return source?.listen(() => redraw({}));
  }, [source]);
  return drawn;
}

/**
 * { items, forbidden, error } of a collection. The items are live and sorted by namespace and name.
 * They are undefined while they load, after a refusal, and if `path` is empty. The path may have a
 * labelSelector and a fieldSelector, or be that of metrics. Secrets have empty values.
 */
export function useList(path) {
  return useSource(path ? watch(path) : undefined) ?? LOADING;
}

/** The live document of /apis/edgek.dev/v1/status, or undefined while it loads. */
export function useStatus() {
  const status = useSource(watch("/apis/edgek.dev/v1/status"));
  return status?.error ? undefined : status;
}

/**
 * { state, connected, node, user, message }. The state is "connecting", "connected", "lost" (it
 * tries again by itself) or "unauthorized" (it needs a new login link).
 */
export function useConnection() {
  return useSource(connection);
}

/**
 * { data, error } of a JSON or text route. It is fetched again when a dependency changes and after
 * a reconnection, and keeps its data meanwhile. One request runs at a time.
 */
export function useLive(path, deps = []) {
  const { epoch } = useConnection();
  const [result, setResult] = useState({});
  const [job] = useState({});
  useEffect(() => {
    job.next = path;
    if (job.running) return;
    job.running = true;
    (async () => {
      while (job.next) {
        const asked = job.next;
        job.next = undefined;
        try {
          setResult({ path: asked, data: await request("GET", asked) });
        } catch (error) {
          // The last data stays while the node is away.
          const keeps = (old) => old.path === asked && (!error.status || error.status === 503);
          const failed = { error: error.message, status: error.status, forbidden: error.forbidden };
          setResult((old) => ({ path: asked, data: keeps(old) ? old.data : undefined, ...failed }));
        }
      }
      job.running = false;
    })();
  }, [path, epoch, ...deps]);
  return path && result.path === path ? result : { loading: Boolean(path) };
}

/** The kinds that can be watched, from the API's discovery. A kind in two groups is listed once. */
async function discover() {
  const headers = { accept: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList" };
  const lists = await Promise.all(["/api", "/apis"].map(async (path) => (await response(path, { headers })).json()));
  return lists.flatMap((list) => list.items).flatMap((group) => group.versions[0].resources)
    .filter((r) => r.verbs.includes("watch"))
    .map(({ resource, responseKind: { group, version, kind }, scope, categories = [], subresources = [] }) => ({
      name: resource, kind, base: group ? `/apis/${group}/${version}` : `/api/${version}`, namespaced: scope === "Namespaced",
      workload: categories.includes("workloads"), revisioned: categories.includes("revisioned"),
      scales: subresources.some((sub) => sub.subresource === "scale"),
    }))
    .filter((r, i, all) => all.findIndex((other) => other.name === r.name) === i)
    .sort((a, b) => a.kind.localeCompare(b.kind));
}
let discovered, known = {};

/** { kinds, error }. The kinds are fetched once, and again after a failure. */
export function useKinds() {
  const { epoch } = useConnection();
  const [result, setResult] = useState(known);
  useEffect(() => {
    (discovered ??= discover()).then((kinds) => setResult(known = { kinds }), (error) => {
      discovered = undefined;
      setResult({ error });
    });
  }, [epoch]);
  return result;
}

let reviews = { epoch: 0, answers: new Map() };

function review(epoch, attributes) {
  if (reviews.epoch !== epoch) reviews = { epoch, answers: new Map() };
  const key = JSON.stringify(attributes);
  if (!reviews.answers.has(key)) {
    const path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    const asked = request("POST", path, { spec: { resourceAttributes: attributes } });
    reviews.answers.set(key, asked.then((answer) => answer.status.allowed).catch(() => false));
  }
  return reviews.answers.get(key);
}

/** Whether the user's role allows this, or undefined until it is known. Example: "pods/log". */
export function useMay(verb, group, resource, namespace = "") {
  const { epoch } = useConnection();
  const [answer, setAnswer] = useState({});
  const key = [verb, group, resource, namespace].join(" ");
  useEffect(() => {
    let wanted = epoch > 0;
    if (wanted) {
      review(epoch, { verb, group, resource, namespace }).then(
        (allowed) => wanted && setAnswer({ key, allowed }),
      );
    }
    return () => (wanted = false);
  }, [key, epoch]);
  return answer.key === key ? answer.allowed : undefined;
}

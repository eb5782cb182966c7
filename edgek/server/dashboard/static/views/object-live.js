// Follows what the server says about one object: itself, its YAML, why, its tree and its timeline.
import { stream, useConnection } from "../api.js";
import { useEffect, useState } from "../lib.js";

const RETRY_MS = 2000;

/** Whether the tab is on screen. Hidden tabs close their streams, since a browser has only six connections. */
export function useVisible() {
  const [visible, setVisible] = useState(!document.hidden);
  useEffect(() => {
    const update = () => setVisible(!document.hidden);
    document.addEventListener("visibilitychange", update);
    return () => document.removeEventListener("visibilitychange", update);
  }, []);
  return visible;
}

/**
 * { found, gone, revealed, error }. After a deletion, `found` is the last state that was seen.
 * `revealed` says whether `found` was fetched with a Secret's values.
 */
export function useInspection(plural, namespace, name, reveal) {
  const [state, setState] = useState({});
  const [attempt, setAttempt] = useState(0);
  const { epoch } = useConnection();
  const visible = useVisible();
  useEffect(() => {
    if (!epoch || !visible) return;
    const stop = new AbortController();
    const place = [plural, namespace, name].map(encodeURIComponent).join("/");
    let rest = "", timer;
    function read(text) {
      const lines = (rest + text).split("\n");
      rest = lines.pop();
      if (!lines.length) return;
      const found = JSON.parse(lines.at(-1));
      setState((old) => (found.object ? { found, revealed: reveal } : { ...old, error: undefined, gone: true }));
    }
    stream(`/apis/edgek.dev/v1/inspect/${place}?watch=true&reveal=${reveal}`, read, stop.signal)
      .catch((error) => error)
      .then((error) => {
        if (stop.signal.aborted) return;
        if (error?.status >= 400 && error.status < 500 && error.status !== 429) setState({ error });
        else timer = setTimeout(() => setAttempt(attempt + 1), RETRY_MS);
      });
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [plural, namespace, name, reveal, epoch, visible, attempt]);
  return state;
}

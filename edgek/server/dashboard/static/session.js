// Logs in with the code of a link, and sends requests with the session's token.
// The token is in sessionStorage, which only this tab and this origin can read. That of a lasting
// login is in localStorage. Without a token, the browser's client certificate may identify the user.

const KEY = "edgek.session";
const LINK = "#login=";
const LOGIN = "/apis/edgek.dev/v1/dashboard/login";

// It is read once, so that a login in another tab never changes whom this page acts as.
let token = sessionStorage.getItem(KEY) ?? localStorage.getItem(KEY);

/** Why the link did not work, or "". */
export let loginProblem = "";

async function logIn() {
  if (!location.hash.startsWith(LINK)) return;
  const code = location.hash.slice(LINK.length);
  history.replaceState(null, "", "#/");
  try {
    const body = JSON.stringify({ code });
    const answer = await fetch(LOGIN, { method: "POST", body });
    const login = await (await checked(answer)).json();
    token = login.token;
    sessionStorage.removeItem(KEY);
    (login.lasting ? localStorage : sessionStorage).setItem(KEY, token);
  } catch (error) {
    loginProblem = error.message;
  }
}

const loggedIn = logIn();

// A link that is pasted into an open tab changes only the fragment.
addEventListener("hashchange", () => location.hash.startsWith(LINK) && location.reload());

/** Only this tab keeps a token that has ended, so that no stored login or certificate takes its place. */
export function retireToken() {
  if (!token) return;
  sessionStorage.setItem(KEY, token);
  if (localStorage.getItem(KEY) === token) localStorage.removeItem(KEY);
}

/** Whether the page has a login to end. A client certificate is none. */
export const hasToken = () => Boolean(token);

/** Ends the login on the node. If that fails, the token is kept for another try. */
export async function logOut() {
  try {
    await response(LOGIN, { method: "DELETE" });
  } catch (error) {
    if (error.status !== 401) return alert(`You are still logged in. ${error.message}`);
  }
  retireToken();
  location.reload();
}

async function checked(answer) {
  if (answer.ok) return answer;
  const status = await answer.json().catch(() => ({}));
  throw Object.assign(new Error(status.message || `The node answered ${answer.status}.`), {
    status: answer.status,
    reason: status.reason,
    facts: status.details?.facts,
    forbidden: answer.status === 403,
  });
}

/** Like fetch. It throws an Error with the message, `status` and `reason` of a refusal. */
export async function response(path, options = {}) {
  await loggedIn;
  const headers = { ...options.headers, ...(token && { authorization: `Bearer ${token}` }) };
  return checked(await fetch(path, { ...options, headers, cache: "no-store" }));
}

/** The answer as parsed JSON, or as text. A body that is no string or Blob is sent as JSON. */
export async function request(method, path, body, contentType = "application/json") {
  const options = { method };
  if (body !== undefined && body !== null) {
    options.headers = { "content-type": contentType };
    options.body = typeof body === "string" || body instanceof Blob ? body : JSON.stringify(body);
  }
  const answer = await response(path, options);
  return answer.headers.get("content-type")?.includes("json") ? answer.json() : answer.text();
}

/** Calls `onText` with each piece of a long answer. It returns at the end, or once aborted. */
export async function stream(path, onText, signal) {
  try {
    const { body } = await response(path, { signal });
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    for (let piece; !(piece = await reader.read()).done; ) onText(piece.value);
  } catch (error) {
    if (!signal?.aborted) throw error;
  }
}

/** Opens a WebSocket. Its messages are ArrayBuffers. */
export function socket(path, protocols = []) {
  const url = location.origin.replace(/^http/, "ws") + path;
  const opened = new WebSocket(url, [protocols, token ?? []].flat());
  opened.binaryType = "arraybuffer";
  return opened;
}

// The frame of the page: navigation, the router, and what to say when the connection or a view fails.
import { useConnection } from "./api.js";
import { Badge, ErrorNote, Loading, html, render, useEffect, useErrorBoundary, useRef, useState } from "./lib.js";
import { hasToken, logOut } from "./session.js";

const TABS = { projects: "Projects", overview: "Hosts", workloads: "Workloads", loops: "Loops", services: "Services",
  volumes: "Volumes", data: "Data", events: "Events", conflicts: "Conflicts" };

/** "#/object/pods/default/web?tab=logs" gives the view "object", three `params` and a `query`. */
function currentRoute() {
  const [path, search] = location.hash.replace(/^#\/?/, "").split("?");
  const query = new URLSearchParams(search);
  try {
    const [view, ...params] = path.split("/").map(decodeURIComponent);
    return { path, view: view || "projects", params, query };
  } catch {
    return { path, view: "", params: [], query };
  }
}

function useRoute() {
  const [route, setRoute] = useState(currentRoute);
  useEffect(() => {
    const update = () => setRoute(currentRoute());
    addEventListener("hashchange", update);
    update();
    return () => removeEventListener("hashchange", update);
  }, []);
  return route;
}

/** Loads a view on first use. A view that fails leaves the rest of the page working. */
function View({ view, params, query }) {
  const [module, setModule] = useState();
  const [crash] = useErrorBoundary((error) => console.error(error));
  const known = view === "object" || Object.hasOwn(TABS, view);
  useEffect(() => {
    if (known) import(`./views/${view}.js`).then(setModule, (error) => setModule({ error }));
  }, []);
  // A browser does not repeat an import that failed, so a view opened during an outage needs a reload after it.
  const { connected, state } = useConnection();
  const [openedOffline] = useState(state === "lost");
  const missed = openedOffline && module?.error;
  useEffect(() => void (missed && connected && location.reload()), [missed, connected]);
  if (missed) return html`<${Loading} />`;
  if (!known) return html`<h1>No such page</h1><p><a href="#/">Go to the projects</a></p>`;
  const error = crash ?? module?.error;
  if (error) {
    return html`<h1>This view failed</h1><${ErrorNote} error=${error} />
      <button onClick=${() => location.reload()}>Reload the page</button>`;
  }
  if (!module) return html`<${Loading} />`;
  const [plural, namespace, name] = params;
  const object = view === "object" ? { plural, namespace, name } : {};
  return html`<${module.default} params=${params} query=${query} ...${object} />`;
}

/** What a view shows is frozen while the connection is lost, and this says so. */
function Banner({ connection: { state, node } }) {
  return html`<div class="banner" role="alert">${state === "lost" && html`<p class="notice bad">
    <strong>The connection to ${node ?? "the node"} is lost.</strong> Reconnecting… What you see may be out of date.
  </p>`}</div>`;
}

const LogIn = ({ message }) => html`<section class="card login" role="alert">
  <h1>Log in with a new link</h1>
  <p>This page has no login, or its login has ended. A link works once, and this command makes one:</p>
  <pre>edgek dashboard</pre>
  <p>For a link that opens on a laptop or a phone, add <code>--remote</code>, or <code>--ttl 30d</code> to stay logged in there.</p>
  <p class="muted">${message}</p>
</section>`;

function App() {
  const route = useRoute();
  const connection = useConnection();
  const main = useRef();
  const firstPath = useRef(route.path);
  useEffect(() => {
    document.title = `${route.params.at(-1) ?? TABS[route.view] ?? "No such page"} · edgek`;
    if (route.path === firstPath.current) return;
    // After a link was followed, the keyboard and screen readers continue in the new view.
    firstPath.current = null;
    main.current.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [route.path]);
  const skip = (event) => {
    event.preventDefault();
    main.current.focus();
  };
  return html`
    <a class="skip" href="#main" onClick=${skip}>Skip to content</a>
    <header class="top">
      <a class="brand" href="#/">edgek</a>
      <nav aria-label="Views">${Object.entries(TABS).map(([view, label]) => html`
        <a href="#/${view === "projects" ? "" : view}" aria-current=${view === route.view ? "page" : undefined}>${label}</a>`)}
      </nav>
      ${connection.connected && html`<span class="session">${connection.user} on ${connection.node} <${Badge} tone="ok">Live<//>
        ${hasToken() && html`<button onClick=${logOut}>Log out</button>`}</span>`}
    </header>
    <${Banner} connection=${connection} />
    <main id="main" tabindex="-1" ref=${main} class=${connection.state === "lost" ? "stale" : ""}>
      ${connection.state === "unauthorized" ? html`<${LogIn} message=${connection.message} />`
        : html`<${View} key=${route.path} ...${route} />`}
    </main>`;
}

render(html`<${App} />`, document.getElementById("app"));

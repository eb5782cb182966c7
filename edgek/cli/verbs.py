"""The table of verbs, and the overview that `edgek --help` prints from it. It imports nothing."""

# Each verb has the place of its command below edgek.cli, and a summary.
SECTIONS = {
    "Run and protect your projects": {
        "adopt": ("host.adopt:adopt", "Take over the Compose projects that Docker runs"),
        "compose": ("compose.group:compose", "Run a project with the commands of Docker Compose"),
        "status": ("inspect.status:status", "Show what is wrong, and what to do about it"),
        "dashboard": ("host.dashboard:dashboard", "Open the projects' live pages in a browser"),
        "update": ("objects.versions.update:update", "List newer images, or update to them safely"),
        "project": ("projects.group:project", "List, snapshot, restore or move projects"),
        "protect": ("protect.command:protect", "Set up backups and replicas for every project"),
        "data": ("inspect.data:data", "List where projects keep data, and what protects it"),
        "node": ("cluster.node:node", "Add, upgrade, reboot, fail over or remove hosts"),
        "restore": ("backup.restore:restore", "Start again from a backup or a recovery kit"),
        "doctor": ("host.doctor:doctor", "Check this host, and show how to fix each problem"),
        "help": ("help:help_", "Read the manual"),
    },
    "Work with manifests and objects": {
        "apply": ("objects.apply:apply", "Create or update objects from manifests"),
        "diff": ("objects.diff:diff", "Show what an apply would change"),
        "plan": ("objects.plan:plan", "Show the changes, and where the new pods would run"),
        "get": ("objects.get:get", "List objects, or print them as YAML or JSON"),
        "describe": ("objects.describe:describe", "Show the details and events of an object"),
        "delete": ("objects.delete:delete", "Delete objects"),
        "create": ("objects.creating.create:create", "Create objects from options or manifests"),
        "run": ("objects.creating.run:run", "Run an image in a new pod"),
        "retry": ("objects.creating.retry:retry", "Run the failed indexes of a Job again"),
        "expose": (
            "objects.creating.expose:expose",
            "Create a Service or an Ingress for existing pods",
        ),
        "issuer": (
            "objects.creating.issuer:issuer",
            "Create a certificate issuer, or print a local root",
        ),
        "edit": ("objects.edit:edit", "Change an object in your editor"),
        "patch": ("objects.patch:patch", "Change fields of an object"),
        "replace": ("manifests.replace:replace", "Replace existing objects with manifests"),
        "set": (
            "objects.settings:set_",
            "Change the image, variables or resources of containers",
        ),
        "label": ("objects.label:label", "Set, change or remove labels"),
        "annotate": ("objects.label:annotate", "Set, change or remove annotations"),
        "scale": ("objects.scale:scale", "Change the number of replicas"),
        "stop": ("objects.stopping:stop", "Stop containers or workloads, keeping their volumes"),
        "start": ("objects.stopping:start", "Start what was stopped"),
        "restart": ("plain.restart:restart", "Restart containers of Compose projects"),
        "autoscale": (
            "objects.creating.autoscale:autoscale",
            "Scale a workload by its cpu or memory use",
        ),
        "rollout": ("objects.versions.rollout:rollout", "Follow, undo, restart or pause a rollout"),
        "sync": ("objects.sync:sync", "Fetch and apply a GitSource's repository now"),
        "explain": ("manifests.explain:explain", "Show the documentation of a kind or a field"),
        "api-resources": ("inspect.api_resources:api_resources", "List the kinds of the API"),
        "schema": ("manifests.schema:schema", "Print the JSON Schema of manifests for an editor"),
        "validate": ("manifests.validate:validate", "Check manifests without an agent"),
        "render": ("manifests.render:render", "Print an application's objects as YAML"),
        "convert": (
            "manifests.convert:convert",
            "Turn Compose into manifests, or either into Python",
        ),
        "export": ("export.command:export", "Write the objects as manifests for Kubernetes"),
    },
    "Inspect and debug": {
        "ps": ("plain.ps:ps", "List the containers of all Compose projects"),
        "why": ("inspect.why:why", "Explain the state of a project or an object"),
        "loops": ("inspect.loops:loops", "List what each control loop wants, sees and did"),
        "notify": ("inspect.notify:notify", "Send a test message through a Notifier"),
        "dismiss": ("inspect.dismiss:dismiss", "Accept lost writes, or clear a fixed oscillation"),
        "conflicts": ("inspect.conflicts:conflicts", "List or restore conflicting writes"),
        "wait": ("inspect.wait:wait", "Wait for a condition, a deletion, or until settled"),
        "events": ("objects.events:events", "List recent events"),
        "logs": ("containers.logs:logs", "Print the logs of containers"),
        "top": ("inspect.top:top", "Show the CPU and memory use of nodes or pods"),
        "exec": ("containers.exec:exec_", "Run a program in a container"),
        "attach": ("containers.attach:attach", "Connect to a container's input and output"),
        "cp": ("containers.cp:cp", "Copy files into and out of containers"),
        "volume": ("volumes.group:volume", "Inspect, copy and restore the data of volumes"),
        "port-forward": ("containers.portforward:port_forward", "Forward local ports to a pod"),
        "debug": ("containers.debug:debug", "Add a container with debugging tools to a pod"),
    },
    "Manage this host": {
        "install": ("host.install:install", "Install or upgrade edgek on this host"),
        "uninstall": ("host.install:uninstall", "Remove edgek from this host, but keep its data"),
        "host": ("grants.group:host", "Grant pods devices, folders or networks of this host"),
        "agent": ("host.agent:agent", "Run this host's agent"),
        "image": ("host.image:image", "Import, list or remove this host's images"),
        "proxy": ("host.proxy:proxy", "Serve the API on 127.0.0.1 for kubectl and other clients"),
    },
    "Manage the cluster": {
        "token": ("cluster.token:token", "Create, list or revoke join tokens"),
        "user": ("cluster.user:user", "Create, list or revoke users for remote access"),
        "auth": ("cluster.auth:auth", "Show who you are, and what you may do"),
        "join": ("cluster.join:join", "Add this host to a cluster by a token, without SSH"),
        "members": ("cluster.members:members", "List the hosts of the cluster and their state"),
        "init": ("cluster.init:init", "Show the cluster's ID and the fingerprint of its CA"),
        "discover": ("cluster.discover:discover", "Find edgek hosts on the local network"),
        "cordon": ("cluster.cordon:cordon", "Stop scheduling new pods on nodes"),
        "uncordon": ("cluster.cordon:uncordon", "Allow new pods on nodes again"),
        "taint": ("cluster.taint:taint", "Add or remove taints of nodes"),
        "drain": ("cluster.drain:drain", "Move the pods off nodes before maintenance"),
        "rebalance": ("cluster.rebalance:rebalance", "Spread pods over the nodes again"),
        "voters": ("cluster.voters:voters", "Show or set the hosts that grant fencing leases"),
        "keys": ("cluster.keys:keys", "List or rotate the keys that encrypt gossip"),
        "backup": ("backup.backup:backup", "Write or verify a backup file, or list backups"),
    },
    "Other": {
        "completion": ("host.completion:completion", "Print a shell completion script"),
        "version": ("inspect.version:version", "Show the versions of this command and the agent"),
    },
}
VERBS = {verb: row for section in SECTIONS.values() for verb, row in section.items()}

HEAD = """Usage: edgek [--socket PATH] VERB [OPTIONS] [ARGS]...

  edgek is an orchestrator for edge and lab machines. It runs Compose projects
  and Kubernetes manifests, undoes bad upgrades and protects their data.
"""
FIRST_STEPS = """First steps:
  sudo edgek compose up -d      start or upgrade the project of this folder
  sudo cp FILE /etc/edgek/      keep a manifest applied (once: edgek apply -f)
  edgek help jobs               run a lab's jobs and parameter sweeps
  sudo edgek protect --to PATH  back up every project, now and every night
"""
TAIL = """Options, before or after the verb:
  -n NAME            The namespace  [env: EDGEK_NAMESPACE]
  --socket PATH      The agent's socket  [env: EDGEK_SOCKET; default: /run/edgek/edgek.sock]
  --kubeconfig FILE  Connect to a node over TLS instead  [env: EDGEK_KUBECONFIG]
  --context NAME     The context of the kubeconfig to use  [env: EDGEK_CONTEXT]
  --version          Show the version and exit
  -h, --help         Show this help and exit

`edgek VERB --help` shows a verb's options and examples.
`edgek help` lists the topics of the manual, and `edgek help TOPIC` shows one.
"""


def overview() -> str:
    for_owners, *others = map(_section, SECTIONS)
    return "\n".join([HEAD, for_owners, FIRST_STEPS, *others, TAIL])


def _section(title: str) -> str:
    rows = [f"  {verb:<15}{summary}\n" for verb, (_, summary) in SECTIONS[title].items()]
    return f"{title}:\n{''.join(rows)}"

"""The witness image's program: it checks the container, joins once, and runs the agent."""

import os
import sys
from pathlib import Path

from edgek.agent.configload import load
from edgek.cli.host.agent import agent
from edgek.cluster.security import identity, joining, pending, tokens
from edgek.config import Config
from edgek.errors import EdgekError


def check(config: Config, root: Path = Path("/")) -> None:
    state, me = config.state_dir, os.geteuid()
    if f" {state} " not in (root / "proc/self/mountinfo").read_text():
        raise EdgekError(f"{state} is not a volume", hint="mount one there for the keys and votes")
    if (owner := state.stat().st_uid) != me:
        fix = f'set `user: "{owner}"`' if owner else f"on the host, run chown {me} on its folder"
        raise EdgekError(f"the volume {state} belongs to uid {owner}, not to {me}", hint=fix)
    if not os.access(state, os.W_OK):
        raise EdgekError(f"the volume {state} is read-only", hint="mount it writable")
    # A host has a network device of its own. A container's devices are linked to the host's.
    devices = (file.parent for file in root.glob("sys/class/net/*/iflink"))
    own = {d.name for d in devices if (d / "iflink").read_text() == (d / "ifindex").read_text()}
    if own == {"lo"} and not config.node_ip:
        fix = "set `network_mode: host`, or set EDGEK_NODE_IP to the host's address and publish "
        fix += f"TCP {config.peer_port} and TCP and UDP {config.gossip_port}"
        raise EdgekError("other hosts cannot reach this container's network", hint=fix)


def join(config: Config, token: str) -> None:
    import trio

    from edgek.agent.peers.newcomer import Newcomer, ask

    if not token:
        raise EdgekError("a new witness needs EDGEK_TOKEN", hint="run `edgek token create`")
    name, key = config.node_name, pending.next_key(config.state_dir)
    network, ranges = joining.network_of(config), config.open_ranges
    who = Newcomer(name, key, config.node_ip, network, witness=True, open_ranges=ranges)
    welcome, local = trio.run(ask, tokens.decode(token), who)
    pending.write(config.state_dir, name, key, welcome, "" if config.node_ip else local)
    voters = " ".join([*(peer.name for peer in welcome.peers[:2]), name])
    print(
        f"joined as {name}. It becomes a voter with the first fenced pod. If the voters were "
        f"chosen before, run: edgek voters set {voters}",
        flush=True,
    )


if __name__ == "__main__":
    try:
        check(config := load({}, os.environ))
        if identity.is_new(config.state_dir):
            join(config, os.environ.get("EDGEK_TOKEN", "").strip())
    except EdgekError as error:
        print(f"edgek witness: {error}", *getattr(error, "errors", ()), sep="\n", file=sys.stderr)
        ours = type(error) is EdgekError  # The hints of other errors name flags and agent.toml.
        sys.exit(1 if ours else "In this container, settings are variables like EDGEK_NODE_NAME.")
    agent()

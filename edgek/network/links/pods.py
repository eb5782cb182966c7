"""Connects a pod's network namespace to the host with a veth pair, and disconnects it.

The agent's user owns the pod's user namespace, so its CAP_NET_ADMIN applies there. The pair is
created from the host. A helper then runs `ip -batch -` in the pod to set up lo, eth0, the
link-local gateway and the default route.

The host end's alias ("edgek <uid> <address>...") is written last and marks the pair as complete.
After a restart, the agent adopts complete pairs and configures the others again, including those
that lack their IPv6 address.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, closing
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Protocol

from edgek.api.machinery.dualstack import pair
from edgek.errors import EdgekError, NetworkUnavailable
from edgek.network.links.host import POD_GATEWAYS, HostEnd, Links, bits, host_end, mac
from edgek.network.links.ipv6 import MTU_MIN
from edgek.network.links.peers import PeerLinks
from edgek.network.links.thread import LinkThread
from edgek.util.classes import frozen

if TYPE_CHECKING:
    import trio

    from edgek.host.runtime.exec.nsexec import Completed
    from edgek.network.links.lan_device import LanDevice

ENTER_TIMEOUT_S = 10.0  # it takes 3 ms; a machine that swaps takes longer, a hung one for ever
STDERR_CHARS_MAX = 500  # of `ip`'s complaint, in our error
# Only a default route leads to this address, which is for documentation. Nothing is sent there.
_ANYWHERE = "203.0.113.1"
_KILL_SWITCH = "edgek.network.links.kill_switch_helper"


def plugged() -> Callable[[str], bool]:
    """Whether the pod of that uid has its host end, finished or not, at this moment. One system
    call; needs no netlink library."""
    names = {name for _, name in socket.if_nameindex()}
    return lambda uid: host_end(uid) in names


class NetworkNamespace(Protocol):
    """The part of `edgek.host.runtime.exec.nsexec.Zygote` that is needed."""

    async def run_in_netns(
        self, pid: int, argv: list[str], *, stdin: bytes, timeout_s: float
    ) -> Completed: ...
    def talk_in_netns(
        self, pid: int, argv: Sequence[str]
    ) -> AbstractAsyncContextManager[trio.socket.SocketType]: ...


class PodNetwork:
    """Attach and detach are idempotent and level-based; what stands is read from the kernel."""

    def __init__(self, ipv6_prefix: str, helper: NetworkNamespace) -> None:
        """`ipv6_prefix`: as the dataplane has it; "": pods get no IPv6."""
        self._prefix = ipv6_prefix
        self._helper = helper
        self._links = Links()  # the thread's
        self._peers = PeerLinks(self._links)
        self._thread = LinkThread()

    def addresses(self, address: str) -> tuple[str, ...]:
        """A pod's IPv4 address and, if this host supports IPv6, its IPv6 address. () for ""."""
        return pair(self._prefix, address)

    async def attach(self, uid: str, pid: int, address: str, file: Path | None = None) -> None:
        """Connects the network namespace of process `pid` (any process of the pod) as `address`,
        and as the matching IPv6 address. With `file`, that is the network namespace, and `pid`
        gives only the user namespace.

        Adopts a finished pair; replaces one that leads elsewhere or carries another address.
        Raises NetworkUnavailable (retryable; the next call goes on from what was done).
        """
        argv = ["ip", "-batch", "-"]
        if file is not None:
            argv = ["nsenter", f"--net={file}", "--", *argv]
        with _open_namespace(pid, file) as namespace:
            made = await self._thread.run(self._connect, uid, namespace.fileno(), address)
            if made is None:
                return
            await self._inside(pid, argv, made.commands)
            if not _is_still(namespace, pid, file):
                raise NetworkUnavailable(
                    f"attach pod {uid}: process {pid} changed its network namespace"
                )
        await self._thread.run(self._links.finish, made.end, uid, made.addresses)

    def _connect(self, uid: str, namespace_fd: int, address: str) -> _Half | None:
        """The host's side, in the thread; None: the pair is whole already."""
        links, addresses = self._links, self.addresses(address)
        end = links.find(uid)
        if end is not None and not _leads_to(end, links.netns_id(namespace_fd)):
            links.remove(end)  # an earlier life of the pod, whose namespace is still going away
            end = None
        if end is not None and end.addresses and end.addresses[0] != address:
            links.remove(end)
            end = None
        if end is not None and end.addresses == addresses:
            links.route_pod(end, uid, addresses)
            return None
        mtu = self._peers.pod_mtu()
        if len(addresses) > 1:
            mtu = max(mtu, MTU_MIN)
        end = end or links.create(uid, namespace_fd, mtu)
        links.route_pod(end, uid, addresses)
        return _Half(end, addresses, batch(uid, addresses, mtu, self._peers.ipv6_mtu(mtu)))

    async def detach(self, uid: str) -> None:
        """Removes the pod's pair and routes. Nothing there is fine."""
        await self._thread.run(self._disconnect, uid)

    def _disconnect(self, uid: str) -> None:
        end = self._links.find(uid)
        if end is not None:
            self._links.remove(end)

    def attached(self) -> dict[str, str]:
        """uid -> IPv4 address of every finished pair in the kernel."""
        with closing(Links()) as links:  # the other one is the thread's
            return {e.uid: e.addresses[0] for e in links.host_ends() if e.uid}

    def lan(self, uid: str) -> LanDevice:
        from edgek.network.links.lan_device import LanDevice  # Few pods have a LAN address.

        return LanDevice(uid, self._links, self._thread, self._inside)

    async def is_tunnelled(self, pid: int, to: str = _ANYWHERE) -> bool:
        """Return whether the pod's route to an address, or its default route, leads through a
        device that edgek did not make."""
        from edgek.network.nftables.kill_switch import DEVICES

        # `ip` fails if there is no route, as while a client changes it.
        argv = ["sh", "-c", 'ip route get "$1" || test $? = 2', "sh", to]
        words = (await self._inside(pid, argv)).decode(errors="replace").split()
        return "dev" in words and words[words.index("dev") + 1] not in DEVICES

    def watch_routes(self, pid: int) -> AbstractAsyncContextManager[Callable[[], Awaitable[None]]]:
        """See `pod_routes.watch`."""
        from edgek.network.links import pod_routes  # Few pods have a VPN client.

        return pod_routes.watch(self._helper.talk_in_netns, pid, ENTER_TIMEOUT_S)

    async def route_past_tunnel(self, pid: int, networks: Sequence[str]) -> None:
        """Give the pod routes by eth0 to these IPv4 networks and to the cluster's IPv6 addresses.
        Otherwise only its default route leads there, which a tunnel overrides. The routes go into
        the main table."""
        gateway, gateway6 = POD_GATEWAYS
        routes = [f"{network} via {gateway}" for network in networks]
        if self._prefix:
            routes.append(f"{self._prefix} via {gateway6}")
        # The metric leaves a client's own routes alone. It may also have turned IPv6 off.
        lines = "".join(f"route replace {route} dev eth0 metric 4096\n" for route in routes)
        await self._inside(pid, ["sh", "-c", "ip -force -batch - || test $? = 1"], lines)

    async def kill_switch(
        self, pid: int, cgroup_id: int, address: str, resolvers: Sequence[str]
    ) -> str:
        """Install the table of `nftables.kill_switch`. Return why the kernel refused, or ""."""
        arguments = [str(cgroup_id), " ".join(self.addresses(address)), " ".join(resolvers)]
        argv = [sys.executable, "-I", "-m", _KILL_SWITCH, *arguments]
        return (await self._inside(pid, argv)).decode(errors="replace")

    def close(self) -> None:
        self._thread.close(self._links.close)

    async def _inside(
        self, pid: int, argv: list[str], stdin: str = "", timeout_s: float = ENTER_TIMEOUT_S
    ) -> bytes:
        try:
            done = await self._helper.run_in_netns(
                pid, argv, stdin=stdin.encode(), timeout_s=timeout_s
            )
        except EdgekError as error:
            raise NetworkUnavailable(f"enter network of pid {pid}: {error}") from error
        if done.timed_out:
            raise NetworkUnavailable(f"enter pid {pid}: no answer in {timeout_s:g} s")
        if done.exit_code:
            text = done.output.decode(errors="replace").strip()[:STDERR_CHARS_MAX]
            raise NetworkUnavailable(
                f"configure network of pid {pid}: {text or f'exit code {done.exit_code}'}",
                hint="the pod must be running, in a user namespace that the agent's user owns",
            )
        return done.output


@frozen
class _Half:
    """A pair whose host end is done. `commands`: for `ip -batch` inside the pod."""

    end: HostEnd
    addresses: tuple[str, ...]
    commands: str


def batch(uid: str, addresses: tuple[str, ...], mtu: int, ipv6_mtu: int) -> str:
    """The lines for `ip -batch` inside the pod. Each is idempotent."""
    lines = ["link set lo up", f"link set eth0 mtu {mtu} up"]
    for address, gateway in zip(addresses, POD_GATEWAYS, strict=False):
        ipv6 = ":" in address
        how = f"mtu {ipv6_mtu}" if ipv6 else f"src {address}"
        flags = " nodad" if ipv6 else ""
        lines += [
            f"address replace {address}/{bits(address)} dev eth0{flags}",
            f"route replace {gateway}/{bits(gateway)} dev eth0 scope link",
            f"neighbour replace {gateway} lladdr {mac(uid, 0)} dev eth0 nud permanent",
            f"route replace default via {gateway} dev eth0 {how}",
        ]
    return "\n".join(lines) + "\n"


def _leads_to(end: HostEnd, netns_id: int | None) -> bool:
    return netns_id is not None and end.netns_id == netns_id


def _is_still(namespace: BinaryIO, pid: int, file: Path | None) -> bool:
    with _open_namespace(pid, file) as now:
        return os.path.sameopenfile(namespace.fileno(), now.fileno())


def _open_namespace(pid: int, file: Path | None) -> BinaryIO:
    try:
        return open(file or f"/proc/{pid}/ns/net", "rb", buffering=0)
    except FileNotFoundError:
        raise NetworkUnavailable(
            f"enter pid {pid}: no such process", hint="its pod has ended"
        ) from None
    except PermissionError as e:
        raise NetworkUnavailable(
            f"enter pid {pid}: {e.strerror}", hint="the process belongs to another user"
        ) from e

"""The process that carries out one request. `process.py` is the other side."""

from __future__ import annotations

import json
import os
import resource
import signal
import ssl
import sys
import threading
from urllib.parse import unquote

import attrs
import cattrs

from edgek.controllers.certificates.acme import model, orders
from edgek.controllers.certificates.acme.failures import Expired, one_line, step
from edgek.controllers.certificates.acme.server import Server
from edgek.util.net import outbound

_MEMORY_BYTES_MAX = 300 << 20  # It shares the memory limit of the agent's service.


def main() -> None:
    kind, fields, seconds, proxy = json.loads(sys.stdin.readline())
    output = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # Some providers print.
    resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY_BYTES_MAX, _MEMORY_BYTES_MAX))
    if roots := ssl.get_default_verify_paths().cafile:
        os.environ["REQUESTS_CA_BUNDLE"] = roots
    if proxy:
        outbound.use(cattrs.structure(proxy, outbound.Proxy))
        os.environ.update(outbound.environment())  # for the DNS providers' libraries
    request = cattrs.structure(fields, getattr(model, kind))
    signal.signal(signal.SIGALRM, _expire)
    signal.signal(signal.SIGTERM, _expire)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    threading.Thread(target=_stop_with_the_agent, daemon=True).start()
    result = answer(request)
    signal.signal(signal.SIGALRM, signal.SIG_IGN)
    print(json.dumps(result), file=output, flush=True)
    os._exit(0)


def _expire(*_: object) -> None:
    """Unwinds, which removes the DNS records. The next alarm ends a removal that hangs."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.alarm(model.CLEANUP_S // 2)
    raise Expired


def _stop_with_the_agent() -> None:
    os.read(0, 1)
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)


def answer(request: model.Request) -> dict[str, object]:
    secrets = [request.account.key, request.account.eab_key]
    if proxy := outbound.current():
        secrets += [proxy.login, unquote(proxy.login.partition(":")[2]), *proxy.headers().values()]
    for solver in request.solvers.values() if isinstance(request, model.Order) else ():
        secrets += solver.secrets.values() if isinstance(solver, model.Dns01) else ()
    try:
        with step("ACME"):
            server = Server(request.account)
            if isinstance(request, model.Register):
                url = server.log_in(update_email=True)
                return attrs.asdict(model.Registered(url, server.thumbprint))
            if isinstance(request, model.AskRenewal):
                return attrs.asdict(orders.renewal(server, request.certificate))
            issued = orders.order(server, request)
    except model.AcmeFailed as error:
        message = one_line(error.message.removeprefix("ACME: "), secrets)
        return {"failed": [message, error.hint, one_line(error.problem, ()), error.retry_after_s]}
    return {"chain": issued.chain, "warnings": [one_line(w, secrets) for w in issued.warnings]}

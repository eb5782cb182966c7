"""A git repository, served in a network namespace by sshd and by git's own HTTP backend."""

import base64
import http.server
import os
import shutil
import socketserver
import ssl
import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.network import netns

SSHD = shutil.which("sshd", path="/usr/sbin")
needs_sshd = pytest.mark.skipif(not SSHD, reason="needs sshd (scripts/test installs it)")
USER, PASSWORD = "site", "s3cret $(pass) 'word'"


def run(*command, input=b"", **variables):
    env = {"PATH": os.defpath, "HOME": "/nonexistent", "GIT_CONFIG_NOSYSTEM": "1", **variables}
    done = subprocess.run(command, input=input, capture_output=True, env=env)
    assert done.returncode == 0, done.stderr.decode(errors="replace")
    return done.stdout.decode().strip()


def ssh_key(path):
    """Creates the private key, and returns the public one."""
    run("ssh-keygen", "-q", "-ted25519", "-N", "", "-f", path)
    return Path(f"{path}.pub").read_text().strip()


class Repository:
    def __init__(self, path):
        self.path = path
        run("git", "init", "-q", "-bmain", "--template=", path)

    def git(self, *words, **more):
        who = "-c", "user.name=Test", "-c", "user.email=test@example.test"
        return run("git", "-C", self.path, *who, *words, **more)

    def commit(self, files, *settings, **more):
        """A value is a file's content, or a Path for a link."""
        for name, content in files.items():
            path = self.path / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, Path):
                path.symlink_to(content)
            else:
                path.write_bytes(content.encode() if isinstance(content, str) else content)
        self.git("add", "--all")
        flags = [word for setting in settings for word in ("-c", setting)]
        self.git(*flags, "commit", "-q", "--allow-empty", "-mChange", **more)
        return self.git("rev-parse", "HEAD")


@contextmanager
def serving(namespace, address, handler, tls=None):
    with namespace.entered():
        server = socketserver.ThreadingTCPServer((address, 0), handler)
    server.port = server.server_address[1]
    if tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*tls)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    with server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server
        finally:
            server.shutdown()


@contextmanager
def ssh_server(namespace, address, folder, only='git-shell -c "$SSH_ORIGINAL_COMMAND"'):
    """Yields the start of a URL and the Secret's data. The login can run `only` that command."""
    host_key, client_key = ssh_key(folder / "host"), ssh_key(folder / "identity")
    (folder / "authorized").write_text(f"restrict {client_key}\n")
    (folder / "sshd_config").write_text(
        f"HostKey {folder}/host\nAuthorizedKeysFile {folder}/authorized\nStrictModes no\n"
        "UsePAM yes\nAuthenticationMethods publickey\nAcceptEnv GIT_PROTOCOL\n"
        f"KexAlgorithms curve25519-sha256\nSubsystem sftp internal-sftp\nForceCommand {only}\n"
    )
    os.makedirs("/run/sshd", exist_ok=True)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            command = [SSHD, "-i", "-f", folder / "sshd_config", "-E", folder / "sshd.log"]
            subprocess.run(command, stdin=self.request, stdout=self.request)

    with serving(namespace, address, Handler) as server:
        known = f"[{address}]:{server.port} {host_key}".encode()
        secret = {"identity": (folder / "identity").read_bytes(), "known_hosts": known}
        yield f"ssh://root@{address}:{server.port}", secret


@contextmanager
def beside(node, folder):
    """Runs sshd at a real host's address, with its keys in the Secret git. Yields a URL's start."""
    namespace = netns.Namespace("")
    namespace.path = f"/run/netns/{node.netns}"
    with ssh_server(namespace, node.address, folder) as (url, secret):
        (folder / "known_hosts").write_bytes(secret["known_hosts"])
        files = (f"--from-file={folder / key}" for key in secret)
        node.edgek("create", "secret", "generic", "git", "-n", "kube-system", *files)
        yield url


class Http(http.server.BaseHTTPRequestHandler):
    """Serves a repository at its path. If `server.instead` is set, that function answers."""

    def do_GET(self):
        login = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if instead := getattr(self.server, "instead", None):
            instead(self, body)
        elif self.headers["Authorization"] != login:
            self.answer(401, 'WWW-Authenticate: Basic realm="git"')
        else:
            self.wfile.write(self.backend(body))

    def do_POST(self):
        self.do_GET()

    def answer(self, status, header="Content-Type: text/plain"):
        self.wfile.write(f"HTTP/1.0 {status} X\r\n{header}\r\nContent-Length: 0\r\n\r\n".encode())

    def backend(self, body):
        path, _, query = self.path.partition("?")
        env = {
            "PATH": os.defpath, "GIT_HTTP_EXPORT_ALL": "1", "PATH_TRANSLATED": path,
            "QUERY_STRING": query, "REQUEST_METHOD": self.command,
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
            "GIT_PROTOCOL": self.headers.get("Git-Protocol", ""),
        }  # fmt: skip
        done = subprocess.run(["git", "http-backend"], input=body, capture_output=True, env=env)
        head, _, content = done.stdout.partition(b"\r\n\r\n")
        status = head[8:11] if head.startswith(b"Status: ") else b"200"
        length = b"\r\nContent-Length: %d\r\n\r\n" % len(content)
        return b"HTTP/1.0 " + status + b" X\r\n" + head + length + content

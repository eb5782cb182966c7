"""A Compose project follows a private tag of two architectures in Debian's registry, on two hosts.

`pytest -s` shows the messages, and the requests that the checks made.
"""

from __future__ import annotations

import hashlib
import json
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.conftest import hosts
from tests.support.pods import archives
from tests.support.polling import until
from tests.support.services.webhook import notifier, secret

REGISTRY, LOGIN = "10.90.0.1:5000", "ann:sesame"  # on the first host
HTPASSWD = "ann:$2b$04$iNsbW94AVVnjhuHLsY4Awu2Ug5UWlj0sWzYVXoORDCblRuMlIdf62\n"
INDEX = "application/vnd.docker.distribution.manifest.list.v2+json"
PROJECT = f"""
name: shop
x-edgek:
  update: {{follow: apply, schedule: "@every 1m", probation: 3s}}
x-service: &service
  image: {REGISTRY}/app
  restart: unless-stopped
  init: true
  command: [sh, -c, "test $$MARK != bad && exec sleep 9999"]
services: {{web: *service, worker: *service}}
"""
ACCOUNT = """
apiVersion: v1
kind: ServiceAccount
metadata: {name: default, namespace: shop}
imagePullSecrets: [{name: login}]
"""
RECEIVER = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["content-length"])).decode(), flush=True)
        self.send_response(200)
        self.end_headers()
http.server.HTTPServer(("10.90.0.1", 5001), Handler).serve_forever()
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(
        not all(map(shutil.which, ("docker-registry", "skopeo"))),
        reason="needs docker-registry and skopeo",
    ),
]


def test_a_project_is_updated_and_undone_with_one_message_each(tmp_path: Path) -> None:
    asked, told, archive = tmp_path / "requests", tmp_path / "messages", tmp_path / "app.tar"
    (tmp_path / "users").write_text(HTPASSWD)
    settings = {
        "version": "0.1", "http": {"addr": REGISTRY},
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}},
        "auth": {"htpasswd": {"realm": "test", "path": str(tmp_path / "users")}},
    }  # fmt: skip
    (tmp_path / "registry.yaml").write_text(json.dumps(settings))

    def publish(own: str, foreign: str) -> None:
        entries, url = [], f"http://{REGISTRY}/v2/app/manifests"
        kind = "application/vnd.docker.distribution.manifest.v2+json"
        for mark, architecture in ((own, ""), (foreign, "s390x")):
            archive.write_bytes(archives.docker(mark=mark, architecture=architecture))
            first.run("skopeo", "copy", "--dest-tls-verify=false", f"--dest-creds={LOGIN}",
                      f"docker-archive:{archive}", f"docker://{REGISTRY}/app:part")  # fmt: skip
            body = first.run("curl", "-sfu", LOGIN, "-H", f"Accept: {kind}", f"{url}/part").stdout
            built = json.loads(archives.config(b"", "", architecture))["architecture"]
            entries.append({
                "mediaType": kind, "size": len(body),
                "digest": f"sha256:{hashlib.sha256(body.encode()).hexdigest()}",
                "platform": {"os": "linux", "architecture": built},
            })  # fmt: skip
        index = json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries})
        put = ("-XPUT", "-H", f"Content-Type: {INDEX}", "-d", index)
        first.run("curl", "-sfu", LOGIN, *put, f"{url}/latest")

    def messages(words: str) -> list[str]:
        texts = (json.loads(line)["text"] for line in told.read_text().split("\n")[:-1])
        return [text for text in texts if words in text.partition("Still open:")[0]]

    def checks() -> list[str]:
        return re.findall(
            r'^(\S+) .*"(\w+ \S{,28})\S* HTTP\S+ (\d+).*edgek/', asked.read_text(), re.M
        )

    def marks() -> set[str]:
        show = ("--", "sh", "-c", "echo $MARK")
        each = (first.run("edgek", "exec", "-n", "shop", f"deploy/{name}", *show, check=False)
                for name in ("web", "worker"))  # fmt: skip
        return {done.stdout.strip() for done in each}

    with ExitStack() as stack:
        flag = f"--flag=--registries-insecure={REGISTRY}"
        first, _ = stack.enter_context(hosts(2, "ucheck", flag))
        for log, argv in (
            (asked, ("docker-registry", "serve", str(tmp_path / "registry.yaml"))),
            (told, (sys.executable, "-c", RECEIVER)),
        ):
            output = {"stdout": stack.enter_context(log.open("w")), "stderr": subprocess.DEVNULL}
            process = stack.enter_context(subprocess.Popen([*first.prefix, *argv], **output))
            stack.callback(process.terminate)
        stack.callback(lambda: print(*messages(""), *checks(), sep="\n\n"))
        until(lambda: ":5000 " in first.run("ss", "-ltn").stdout, "the registry listens", 30)
        publish("1", "1")
        first.edgek("create", "namespace", "shop")
        first.edgek("create", "secret", "docker-registry", "login", "-n", "shop", "--docker-server",
                    REGISTRY, "--docker-username=ann", "--docker-password=sesame")  # fmt: skip
        first.apply(ACCOUNT)
        first.edgek("apply", "-f", "-", "--wait", input=PROJECT)
        for doc in (secret(url="http://10.90.0.1:5001/"), notifier()):
            first.apply(json.dumps(doc))

        publish("1", "2")
        until(lambda: any("GET" in what for _, what, _ in checks()), "the index is read", 90)
        publish("2", "2")
        until(lambda: messages("Updated:"), "the update is told", 150)
        assert marks() == {"2"}
        publish("bad", "2")
        until(lambda: messages("was taken back"), "the rollback is told", 180)
        until(lambda: marks() == {"2"}, "the good image runs again", 60)
        until(lambda: "Undid" in first.edgek("events", "-n", "shop"), "an Event", 30)
        print(first.edgek("events", "-n", "shop", "--for", "workloadpolicy/images"))
        assert "edgek project dismiss shop" in messages("was taken back")[0]
        assert len(messages("Updated:")) == 1
        assert [text.count("was taken back") for text in messages("was taken back")] == [1]
        assert len({host for host, _, _ in checks()}) == 1

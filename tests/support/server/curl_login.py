"""A lasting login to a real host's dashboard, with curl as the browser."""

import json
import shlex

CURL = "curl --silent --insecure --noproxy '*' --max-time 30"


class Login:
    def __init__(self, shell):
        """`shell` runs a line on the host, and returns its output."""
        self._shell = shell
        self._origin, code = shell("edgek dashboard --ttl 30d").strip().split("/ui/#login=")
        body = shlex.quote(json.dumps({"code": code}))
        url = f"{self._origin}/apis/edgek.dev/v1/dashboard/login"
        answer = shell(f"{CURL} -H 'Content-Type: application/json' -d {body} {url}")
        self._token = json.loads(answer)["token"]

    def status(self):
        """Return the status code of a request for the pods, or 0 if the port is closed."""
        options = f"-o /dev/null -w '%{{http_code}}' -H 'Authorization: Bearer {self._token}'"
        return int(self._shell(f"{CURL} {options} {self._origin}/api/v1/pods || true"))

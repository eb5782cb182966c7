"""The page's files at /ui/."""

import gzip
import subprocess
import sys

from edgek.server.dashboard import files


async def test_a_stranger_gets_the_files_compressed_and_with_the_policy(site):
    await site.user("ann")
    client = await site.client()
    assert (await client.ask("GET", "/ui")).headers["location"] == "/ui/"
    page = await client.ask("GET", "/ui/")
    assert page.body == (files.FOLDER / "index.html").read_bytes()
    assert page.headers["content-security-policy"].startswith(
        "default-src 'none'; script-src 'self';"
    )
    script = await client.ask("GET", "/ui/api.js", headers={"accept-encoding": "br, gzip"})
    assert gzip.decompress(script.body) == (files.FOLDER / "api.js").read_bytes()
    assert script.headers["content-type"].startswith("text/javascript")
    known = {"if-none-match": script.headers["etag"]}
    assert (await client.ask("GET", "/ui/api.js", headers=known)).status == 304
    assert (await client.ask("GET", "/ui/app.js", headers=known)).status == 200


async def test_no_other_path_is_served(site):
    await site.user("ann")
    client = await site.client()
    for name in ("../sessions.py", "%2e%2e/sessions.py", "/api.js", "views", "../api/v1/pods"):
        assert (await client.ask("GET", f"/ui/{name}")).status == 404, name
    assert (await client.ask("POST", "/ui/")).status == 401


def test_an_agent_imports_nothing_of_the_page_until_it_is_asked():
    program = (
        "import sys, edgek.agent.daemon, edgek.server.guard, edgek.server.tls_listener;"
        "print([name for name in sys.modules if 'dashboard' in name])"
    )
    assert subprocess.check_output([sys.executable, "-c", program]) == b"[]\n"

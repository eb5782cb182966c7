"""A phone's Chromium stays logged in to one of two real hosts."""

import pytest
from playwright.sync_api import expect

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.dashboard import Observer
from tests.support.browser import CHROMIUM, chromium, login_link
from tests.support.polling import until

NAME = "lasting"
PHONE = {"viewport": {"width": 390, "height": 800}, "ignore_https_errors": True}
LINK = "/apis/edgek.dev/v1/dashboard/link?open=true&ttlSeconds=60"
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(not CHROMIUM, reason="needs chromium (scripts/test installs it)"),
]


@pytest.fixture(scope="module")
def two():
    with hosts(2, NAME) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def observer(two):
    with chromium(two[1].netns) as browser:
        yield Observer(browser)


def opened(profile, address, user):
    page = profile.new_page()
    page.goto(address)
    if user:
        expect(page.get_by_role("banner")).to_contain_text(f"{user} on node")
    return page


def expect_logged_out(page):
    expect(page.get_by_role("heading", name="Log in with a new link")).to_be_visible()


def post(page, path, body=None):
    """Return the status of a request with the page's own session."""
    script = """async ([path, body]) => (await import("/ui/session.js")).request("POST", path, body)
      .then(() => 200, (error) => error.status)"""
    return page.evaluate(script, [path, body])


def link_of(node, *words):
    """Return a link and the certificate's fingerprint, once the node answers."""
    tries = []

    def succeeds():
        tries.append(node.run("edgek", *words, check=False))
        return tries[-1].returncode == 0

    until(succeeds, "a link")
    return tries[-1].stdout.strip(), tries[-1].stderr.partition("fingerprint is")[2].split()[0]


def test_a_login_outlasts_the_tab_a_restart_and_a_power_cut_until_revoked(two, observer):
    first, second = two
    link, fingerprint = link_of(first, "dashboard", "--ttl", "30d")
    bookmark = link.partition("#")[0]
    with observer.profile(link, **PHONE) as phone:
        page = opened(phone, link, "root@node1")
        (login,) = second.json("user", "list")["logins"]
        name = f"login/{login['name']}"

        cluster("kill", first.name, name=NAME)
        expect(page.get_by_role("banner")).not_to_contain_text("root@node1")
        assert "node1 does not answer" in second.run("edgek", "user", "list").stderr
        refused = second.run("edgek", "user", "revoke", name, check=False)
        assert (refused.returncode, "may still work" in refused.stderr) == (1, True)
        cluster("restart", first.name, name=NAME)
        expect(page.get_by_role("banner")).to_contain_text("root@node1")
        page.close()

        cluster("restart", first.name, name=NAME)
        until(lambda: name in second.edgek("user", "list"), "the login is listed")
        opened(phone, link, "root@node1").close()  # The used link serves as a bookmark too.
        page = opened(phone, bookmark, "root@node1")
        assert link_of(first, "dashboard", "--remote")[1] == fingerprint
        second.edgek("user", "revoke", name)
        expect_logged_out(page)
        assert page.evaluate("localStorage.getItem('edgek.session')") is None
    assert observer.problems == []


def test_an_editors_login_has_that_role_and_ends_with_the_user(two, observer, tmp_path):
    (first, second), kubeconfig = two, tmp_path / "kubeconfig"
    first.edgek("user", "create", "olga", "--role", "view")  # The port closes with its last user.
    kubeconfig.write_text(first.edgek("user", "create", "eddie", "--role", "edit"))
    link, _ = link_of(first, "--kubeconfig", str(kubeconfig), "dashboard", "--ttl", "7d")
    with observer.profile(link, **PHONE) as phone:
        opened(phone, link, "eddie").close()
        opened(phone, link_of(first, "dashboard", "--remote")[0], "root@node1").close()
        page, named = opened(phone, link.partition("#")[0], "eddie"), {"metadata": {"name": "a"}}
        assert post(page, "/api/v1/namespaces/default/configmaps", named) == 200
        assert post(page, "/api/v1/namespaces", named) == 403
        assert post(page, LINK) == 403
        second.edgek("user", "revoke", "eddie")
        expect_logged_out(page)
    with observer.profile(link, **PHONE) as another:
        expect_logged_out(opened(another, link, None))
    assert observer.problems == []


def test_a_session_of_the_command_gets_no_lasting_login(two, observer):
    with login_link([*two[1].prefix, "edgek"]) as link, observer.profile(link) as profile:
        assert post(opened(profile, link, None), LINK) == 403


def test_a_log_out_ends_the_login_on_the_server(two, observer):
    lasting, _ = link_of(two[0], "dashboard", "--ttl", "1d")
    with login_link([*two[1].prefix, "edgek"]) as local:
        for link in (lasting, local):
            with observer.profile(link, **PHONE) as phone:
                page = opened(phone, link, None)
                token = page.evaluate(
                    "sessionStorage['edgek.session'] ?? localStorage['edgek.session']"
                )
                page.get_by_role("button", name="Log out").click()
                expect_logged_out(page)
                ask = "headers => fetch('/api', {headers}).then(answer => answer.status)"
                assert page.evaluate(ask, {"authorization": f"Bearer {token}"}) == 401

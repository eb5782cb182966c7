"""DNS providers, against mocks of their documented APIs."""

import contextlib
import re
from urllib.parse import urlsplit

import pytest
import requests
from lexicon._private import discovery

from edgek.controllers.certificates.acme import child, providers
from edgek.controllers.certificates.acme.model import AcmeFailed, Dns01
from edgek.controllers.certificates.acme.records import published

from .conftest import HERE, account_at, order_of, rfc2136, serving, txt

pytestmark = pytest.mark.netns

TOKEN = "the-right-token"
NAME = "_acme-challenge.a.lan.example.org"


def solver_of(provider, token=TOKEN, secret="auth_token", **options):
    return Dns01(provider, options, {secret: token}, nameservers=HERE, spread_s=0)


@pytest.fixture
def internet(monkeypatch):
    """Sends the requests for one host to a mock, and fails the test if another host is asked."""
    send, others = requests.adapters.HTTPAdapter.send, []

    def install(host, answer):
        url = stack.enter_context(serving(answer))

        def redirect(self, request, **more):
            if urlsplit(request.url).hostname not in (host, "127.0.0.1"):
                others.append(request.url)
                raise requests.ConnectionError
            request.url = request.url.replace(f"https://{host}", url)
            return send(self, request, **more)

        monkeypatch.setattr(requests.adapters.HTTPAdapter, "send", redirect)

    with contextlib.ExitStack() as stack:
        yield install
    assert others == []


class Cloudflare:
    """API v4, for the zone example.test. BIND serves the records."""

    def __init__(self):
        self.records, self.served, self.deletes = {}, {}, True

    def __call__(self, request):
        key = request.headers["X-Auth-Email"], request.headers["X-Auth-Key"]
        if request.headers["Authorization"] != f"Bearer {TOKEN}" and key != ("a@b.test", TOKEN):
            return self.error(403, 9109, "Invalid access token")
        path = request.path.removeprefix("/client/v4/zones")
        if (request.command, path) == ("GET", ""):
            result = [{"id": "z1"}] if request.query["name"] == "example.test" else []
        elif (request.command, path) == ("GET", "/z1/dns_records"):
            result = [r for r in self.records.values() if request.query.items() <= r.items()]
        elif (request.command, path) == ("POST", "/z1/dns_records"):
            result = request.json | {"id": f"r{len(self.served)}"}
            if not (result["ttl"] == 1 or 60 <= result["ttl"] <= 86400):
                return self.error(400, 9021, "Invalid TTL")
            self.records[result["id"]] = result
            record = published(rfc2136(), result["name"], result["content"].strip('"'), [])
            self.served[result["id"]] = record
            record.__enter__()
        elif request.command == "DELETE" and self.deletes:
            result = self.records.pop(path.removeprefix("/z1/dns_records/"))
            self.served[result["id"]].__exit__(None, None, None)
        else:
            return self.error(403, 10000, "Authentication error")
        return 200, {"success": True, "errors": [], "messages": [], "result": result}

    def error(self, status, code, message):
        return status, {"success": False, "errors": [{"code": code, "message": message}]}


@pytest.mark.parametrize("options", [{}, {"auth_username": "a@b.test"}])
def test_cloudflare_proves_a_name_and_its_wildcard(ca, internet, options):
    internet("api.cloudflare.com", mock := Cloudflare())
    other = {"type": "TXT", "name": "_acme-challenge.cf.example.test", "content": "x", "id": "x"}
    mock.records["x"] = other
    solver = solver_of("cloudflare", TOKEN + "\n", **options)
    answer = child.answer(order_of(account_at(ca), solver, "cf.example.test", "*.cf.example.test"))
    assert answer.get("warnings") == [], answer
    assert (mock.records, len(mock.served), txt(other["name"])) == ({"x": other}, 2, [])


def test_a_record_that_stays_is_a_warning_beside_the_certificate(ca, internet):
    internet("api.cloudflare.com", mock := Cloudflare())
    mock.deletes = False
    answer = child.answer(order_of(account_at(ca), solver_of("cloudflare"), "left.example.test"))
    mock.served["r0"].__exit__(None, None, None)
    (warning,) = answer["warnings"]
    assert re.match("remove the TXT record _acme-challenge.left.*Authentication error", warning)
    assert "BEGIN CERTIFICATE" in answer["chain"]


@pytest.mark.parametrize(
    ("token", "name", "words"),
    [
        ("a-wrong-token", "a.example.test", "Invalid access token"),
        ("a-wrong\ntoken", "a.example.test", "***"),
        ("", "a.example.test", "the token is empty"),
        (TOKEN, "a.other.test", "Cloudflare lists no zone"),
    ],
)
def test_cloudflares_refusal_has_its_words_and_no_secret(ca, internet, token, name, words):
    internet("api.cloudflare.com", Cloudflare())
    message, *_ = child.answer(order_of(account_at(ca), solver_of("cloudflare", token), name))[
        "failed"
    ]
    assert words in message
    assert "a-wrong" not in message


@pytest.mark.parametrize(
    ("zone", "options"),
    [("lan.example.org", {}), ("example.org", {}), (NAME, {"zone": NAME})],
    ids=["as the resolver says", "the resolver's zone is only local", "as the issuer says"],
)
def test_powerdns_gets_the_record_in_the_zone_that_it_has(internet, zone, options):
    sets = {}

    def powerdns(request):
        if request.headers["X-API-Key"] != TOKEN:
            return 401, "Unauthorized"
        if request.path != f"/api/v1/servers/localhost/zones/{zone}.":
            return 404, {"error": "Not Found"}
        if request.command == "GET":
            return 200, {"kind": "Native", "rrsets": list(sets.values())}
        sets.update({each["name"]: each for each in request.json["rrsets"]})
        return 204, ""

    internet("dns.example.test", powerdns)
    solver = solver_of("powerdns", pdns_server="https://dns.example.test", ttl="120", **options)
    with published(solver, NAME, "proof", warnings := []):
        assert [each["content"] for each in sets[f"{NAME}."]["records"]] == ['"proof"']
        assert sets[f"{NAME}."]["ttl"] == 120
    assert (sets[f"{NAME}."]["records"], warnings) == ([], [])


def test_duck_dns_gets_one_record_at_a_time(ca, internet):
    current = contextlib.ExitStack()

    def duck_dns(request):
        if (request.query["token"], request.query["domains"]) != (TOKEN, "mine"):
            return 200, "KO"
        current.close()
        if request.query.get("clear") != "true":
            name = "_acme-challenge.mine.duckdns.org"
            current.enter_context(published(rfc2136(), name, request.query["txt"], []))
        return 200, "OK"

    internet("www.duckdns.org", duck_dns)
    names = "mine.duckdns.org", "*.mine.duckdns.org"
    answer = child.answer(order_of(account_at(ca), solver_of("duckdns"), *names))
    assert answer.get("warnings") == [], answer
    assert txt("_acme-challenge.mine.duckdns.org") == []
    assert "failed" in child.answer(order_of(account_at(ca), solver_of("duckdns", "wrong"), *names))


def test_a_provider_that_splits_names_itself_downloads_no_list_of_suffixes(internet):
    asked = []

    def namecheap(request):
        asked.append(request.query)
        return 500, "away"

    internet("api.namecheap.com", namecheap)
    options = {"auth_token": TOKEN, "auth_username": "a"}
    with pytest.raises(Exception, match="Authentication failed"):
        providers.lexicon("namecheap", options, "", NAME, "proof")
    provider = discovery.load_provider_module("namecheap")
    assert provider.tldextract.extract("a.example.co.uk").domain == "example"
    assert asked


@pytest.mark.parametrize(
    ("solver", "words"),
    [
        (solver_of("hetzer"), "no such provider.*hetzner"),
        (solver_of("auto"), "no such provider"),
        (solver_of("hetzner", secret="token"), "unknown option token.*auth_token"),
        (solver_of("route53"), r"not installed.*dns-lexicon\[route53\]"),
        (solver_of("transip", "/key.pem", "auth_api_key"), "cannot come from the host.*base64::"),
        (solver_of("googleclouddns", "file::/k", "auth_service_account_info"), "host.*base64::"),
    ],
)
def test_wrong_settings_are_refused_before_anybody_is_contacted(internet, solver, words):
    internet("unused.test", None)
    with pytest.raises(AcmeFailed, match=words), published(solver, NAME, "proof", []):
        pass


def test_the_options_of_every_installed_provider_can_be_read():
    found = [kind for kind in discovery.find_providers() if kind not in ("auto", "localzone")]
    kinds = [kind for kind in found if not discovery.find_missing_extras(kind)]
    assert len(kinds) > 80
    for kind in kinds:
        with pytest.raises(AcmeFailed, match="unknown option nonsense"):
            providers.lexicon(kind, {"nonsense": ""}, "", NAME, "proof")

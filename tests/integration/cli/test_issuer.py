"""`edgek issuer` against a server."""

import base64
import json

from edgek.api.kinds.issuer import DEFAULT
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving

CREATE = ("issuer", "create")
PEM = "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n"


async def stored(edgek, what):
    return json.loads(await edgek("get", what, "-n", "cert-manager", "-o", "json"))


async def test_an_acme_issuer_is_made_whole_and_changed_by_the_same_command(tmp_path):
    (token := tmp_path / "token").write_text("sesame\n")
    public = (*CREATE, "public", "--acme=letsencrypt")
    async with serving() as world:
        edgek = Edgek(world, tmp_path)

        async def solver(*flags):
            assert "sesame" not in await edgek(*public, *flags)
            made = await stored(edgek, "clusterissuer/public")
            assert made["metadata"]["annotations"][DEFAULT] == "true"
            assert made["spec"]["acme"]["server"].startswith("https://acme-v02.api.letsencrypt.org")
            return made["spec"]["acme"]["solvers"][0]

        wrong = await edgek(*public, "--dns=rfc2136", f"--token-file={token}", code=1)
        assert "nameserver" in wrong
        assert "cert-manager" not in await edgek("get", "namespaces")
        assert "http01" in await solver("--default")
        cloudflare = await solver("--dns=cloudflare", f"--token-file={token}")
        ref = cloudflare["dns01"]["cloudflare"]["apiTokenSecretRef"]
        data = (await stored(edgek, f"secret/{ref['name']}"))["data"]
        assert base64.b64decode(data[ref["key"]]) == b"sesame"
        flags = (
            "--dns=inwx",
            "--dns-option=auth_username=me",
            f"--token-file=auth_password={token}",
        )
        assert (await solver(*flags))["dns01"]["lexicon"]["options"] == {"auth_username": "me"}
        assert [*(await stored(edgek, "secret/public-dns"))["data"]] == ["auth_password"]
        assert "not a local CA" in await edgek("issuer", "root", "public", code=1)
        second = await edgek(*CREATE, "b", "--local", "--default", code=1)
        assert "already the default" in second
        assert second.index(f"b {DEFAULT}=true") < second.index(f"public {DEFAULT}-")
        await edgek("create", "secret", "generic", "b-dns", "-n", "cert-manager")
        taken = await edgek(*CREATE, "b", "--acme=letsencrypt", *flags, code=1)
        assert "Secret b-dns exists" in taken
        assert "either --local" in await edgek(*CREATE, "b", "--local", "--dns=inwx", code=1)


async def test_only_the_root_of_a_local_ca_is_printed(tmp_path):
    chain = PEM.format("bGVhZg==") + PEM.format("cm9vdA==")
    (tmp_path / "tls.crt").write_text(
        chain + PEM.format("a2V5").replace("CERTIFICATE", "PRIVATE KEY")
    )
    async with serving() as world:
        edgek = Edgek(world, tmp_path)
        manifests = await edgek(*CREATE, "home", "--local", "--dry-run")
        await edgek("apply", "-f", "-", stdin=manifests.encode())
        assert "clusterissuer.cert-manager.io/home unchanged" in await edgek(
            *CREATE, "home", "--local"
        )
        secret = ("secret", "generic", "home-root", "-n", "cert-manager")
        await edgek("create", *secret, f"--from-file={tmp_path}/tls.crt")
        assert await edgek("issuer", "root", "home") == PEM.format("cm9vdA==")

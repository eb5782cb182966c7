"""Users and password hashes for routes that ask for a login."""

from __future__ import annotations

from click.testing import CliRunner

from edgek.cli.objects.creating.create import create

# What htpasswd and openssl made of the password "secret".
HASHES = {
    "bcrypt": "$2y$04$2DOFCR6JE8Xz6vmoF1wd3OWlaifHdzRFrTHs6K2p3p7Ubqs3QW21W",
    "sha256": "$5$CSxSYHKmR6aALUew$8uJzf1kbpYfA7mfHk.0t8xzeMgqx19jKBKPqdS0vIn5",
    "sha512": "$6$Hn7K7t.ySm1HA1jK$aMnStdivPsWe2gYb5rdKsbizxIOKGJ5qn26zBCPqiC2D7t//iovCbGmWeUYfH1WIJXMdGwKQytnzMlSBAvL200",  # noqa: E501
    "sha1": "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
    "rounds": "$6$rounds=2000$luGYQm2ld4eGulT5$BBSvd0n8tGAzSSWNWwDnTrZelEIAnblG93hMtNAICXrkbECfw4NxtCihcit/nHRSFSKd9T3Qxmk1hLGrMht7A1",  # noqa: E501
    "md5": "$1$AI1N9xcX$BLgFgoBijqgtWA209.ika/",
}
APR1, DES = "$apr1$CsHdIZm9$GjnupQUw47LMN0tK5jM1U/", "e0DlJy9ZTQROA"
ADA, BEN = HASHES["bcrypt"], HASHES["sha512"]
FILE = f"ada:{ADA}\nbén:{BEN}\n"
USERS = (("ada", ADA), ("bén", BEN))


def run(*argv, stdin=""):
    words = ["secret", "login", "family", "--dry-run", "-o", "json", *argv]
    return CliRunner().invoke(create, words, input=stdin)

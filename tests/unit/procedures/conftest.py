from tests.unit.cli.conftest import no_agent  # noqa: F401

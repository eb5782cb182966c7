"""`edgek create job --results`, and `edgek retry`."""

from tests.simulation.cluster import pods
from tests.simulation.storage.result_copies import ResultCopies


def test_results_join_the_data_of_the_named_claim_and_change_no_other(site, monkeypatch):
    monkeypatch.setattr(pods, "JOB_S", (3.0,))
    copies = ResultCopies(site.world)
    for agent in site.world.agents:
        copies.attach(agent)
    written, containers = site.shop.data(), site.shop.containers()
    options = "--completions 2 --requests cpu=10m --results /out=db -n shop"

    site.run(f"edgek create job fit --image sound:1 {options}")
    site.run("edgek wait --for=condition=complete job/fit -n shop --timeout 5m")
    site.run("edgek delete job/fit -n shop")

    copies.check("shop", "db", 2)
    assert written <= site.shop.data()
    assert site.shop.containers() == containers
    assert not list(site.other.directory("db").glob("*/"))


def test_a_retry_adds_to_the_folder_of_its_job_and_changes_nothing_else(site, monkeypatch):
    monkeypatch.setattr(pods, "JOB_S", (3.0,))
    monkeypatch.setattr(pods, "FAILING", 1.0)
    copies = ResultCopies(site.world)
    for agent in site.world.agents:
        copies.attach(agent)
    written, containers = site.shop.data(), site.shop.containers()
    options = "--completions 2 --requests cpu=10m --results /out=db -n shop"
    site.run(f"edgek create job fit --image sound:1 {options}")
    site.run("edgek wait --for=condition=failed job/fit -n shop --timeout 5m")
    monkeypatch.setattr(pods, "FAILING", 0.0)

    site.run("edgek retry job/fit -n shop")
    site.run("edgek wait --for=condition=complete job/fit-retry-1 -n shop --timeout 5m")

    copies.check("shop", "db", 2)
    assert len(list(site.shop.directory("db").glob("fit-*"))) == 1
    assert written <= site.shop.data()
    assert site.shop.containers() == containers
    assert not list(site.other.directory("db").glob("*/"))

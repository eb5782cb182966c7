"""Who gets a port of the host, and when."""

from edgek.api.kinds.hostports import ANY
from edgek.api.meta import ObjectKey
from edgek.network.ports.port_arbiter import BOOT_S, FREE_S, PROXY, WATCH_S, Arbiter, Slot

POD, NEXT = (Slot(ObjectKey("Pod", "d", name), 80, "TCP") for name in "ab")
ROUTES = Slot(ObjectKey("Service", "", "ingress-proxy"), 80, "TCP")
LATE = 10_000.0  # long after the boot


def look(arbiter, now, *slots, program="", forced=(), at=ANY):
    wanted = {slot: {ANY if slot == ROUTES else at} for slot in slots}
    arbiter.look(wanted, set(forced), lambda *_: program, now)
    return arbiter.refused()


def test_a_free_port_is_taken_at_once_and_for_good():
    arbiter = Arbiter({}, LATE)
    assert look(arbiter, LATE, POD) == {}
    assert arbiter.undecided(LATE) == set(), "nothing is polled"
    assert look(arbiter, LATE + 1, POD, program="nginx") == {}
    assert look(Arbiter(arbiter.record(), 5), 5, POD, program="nginx") == {}, "after a reboot"


def test_a_holder_keeps_its_port_through_a_restart_and_gets_it_back_after_a_slow_one():
    arbiter = Arbiter({}, LATE)
    assert look(arbiter, LATE, POD, program="sshd") == {POD: "sshd"}
    assert look(arbiter, LATE + 1, POD) == {POD: "sshd"}
    assert look(arbiter, LATE + FREE_S, POD) == {}
    assert look(arbiter, LATE + 60, POD, program="sshd") == {POD: "sshd"}
    assert look(arbiter, LATE + 70, POD) == {}
    assert arbiter.undecided(LATE + 70) == {POD}
    assert arbiter.undecided(LATE + 70 + WATCH_S) == set()


def test_after_a_reboot_a_holder_has_time_to_start():
    before = Arbiter({}, LATE)
    look(before, LATE, ROUTES, program="nginx")
    arbiter = Arbiter(before.record(), 5)
    look(arbiter, 5)  # The proxy is not up yet.
    assert arbiter.record() == before.record()
    assert look(arbiter, 6, ROUTES) == look(arbiter, 60, ROUTES) == {ROUTES: "nginx"}
    assert look(arbiter, 6 + BOOT_S, ROUTES) == {}


def test_a_port_that_is_new_at_boot_goes_to_a_program_that_starts_later():
    arbiter = Arbiter({}, 5)
    assert look(arbiter, 5, POD) == {}
    assert look(arbiter, 20, POD, program="docker") == {POD: "docker"}


def test_the_routes_keep_their_port_from_a_pod_but_not_from_a_plain_host_port():
    arbiter = Arbiter({}, LATE)
    look(arbiter, LATE, ROUTES)
    assert look(arbiter, LATE, ROUTES, NEXT, at="127.0.0.1") == {}
    assert look(arbiter, LATE, ROUTES, POD) == {POD: PROXY}
    assert look(arbiter, LATE, ROUTES, forced=[NEXT]) == {ROUTES: "pod d/b"}


def test_a_pod_keeps_its_port_from_the_routes_also_when_it_is_replaced():
    arbiter = Arbiter({}, LATE)
    look(arbiter, LATE, POD)
    assert look(arbiter, LATE, POD, ROUTES) == {ROUTES: "pod d/a"}
    assert look(arbiter, LATE + 10, ROUTES) == {}
    assert look(arbiter, LATE + 11, NEXT, ROUTES) == {ROUTES: "pod d/b"}


def test_a_proxy_that_has_one_port_of_the_routes_gets_the_other_too():
    secure, arbiter = ROUTES._replace(port=443), Arbiter({}, LATE)
    wanted = {ROUTES: {ANY}, secure: {ANY}}
    arbiter.look(wanted, set(), lambda slot, _: "nginx" * (slot == ROUTES), LATE)
    assert arbiter.refused() == {ROUTES: "nginx"}
    assert look(arbiter, LATE + 1, ROUTES, secure, program="nginx").keys() == {ROUTES, secure}

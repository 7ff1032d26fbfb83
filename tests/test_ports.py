"""The ports that tests give to their programs collide with nothing."""

import socket

from tests.support.base import ports

FIRST_EPHEMERAL = 32_768  # the default of Linux


def test_no_port_is_given_twice_or_could_be_given_by_the_kernel():
    given = ports.free_ports(500)
    assert len(set(given)) == len(given)
    assert max(given) < FIRST_EPHEMERAL


def test_a_port_that_another_address_uses_is_skipped():
    with socket.socket(type=socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.2", taken := ports.free_port()))
        assert taken not in ports.free_ports(ports.PORTS_PER_WORKER)

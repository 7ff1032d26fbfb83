"""Finds out whether a valid configuration can start on this machine, for `srpnode check`.

It changes nothing and leaves the ports alone, because the running node may hold them.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Iterator
from pathlib import Path

from srpnode import parse
from srpnode.config.applications import effective_access
from srpnode.config.load import Loaded
from srpnode.config.schema import Config
from srpnode.daemon.health import assessment, conditions, sandbox
from srpnode.daemon.node import archive_settings
from srpnode.daemon.state import blocks, identity, issuers, server_files
from srpnode.errors import OperatorError
from srpnode.process import gateway, machine, own_names, service, state_dir
from srpnode.process.state_files import read_data
from srpnode.process.tcp_ports import has_tcp_listener


def find_problems(loaded: Loaded) -> list[str]:
    """Reasons why `srpnode run` or the service would not start as configured."""
    config = loaded.config
    names = [f"advertise: {text}" for text in own_names.find_problems(config.listen, wait=True)]
    return [
        *names,
        *_foreign_addresses(config),
        *_unusable_state(config),
        *_excess_reservations(config),
        *issuers.find_problems(config),
        *sandbox.find_problems(loaded),
    ]


def find_warnings(loaded: Loaded) -> list[str]:
    """Reasons why a part of the server would be missing, perhaps only for a while."""
    metrics = loaded.config.metrics.listen
    bound = {parse.endpoint(metrics)[0]: "metrics.listen"} if metrics else {}
    return [
        *_taken_ports(loaded),
        *_absent_addresses(bound),
        *_missing_nats_files(loaded.config),  # the configuration may be for another machine
        *sandbox.find_warnings(loaded),
    ]


def find_outages(config: Config) -> list[str]:
    """What the running service has found, such as a damaged file."""
    figures = service.history_of(service.read_status(config.http))
    return [f"history is unavailable: {figures['error']}"] if figures and figures["error"] else []


def find_advice(config: Config) -> list[str]:
    """Settings that work, but that an operator who reviews the configuration should change."""
    shortages = conditions.memory(config, machine.container_memory_bytes())
    advice = [f"{text}; {conditions.MEMORY_REMEDY}" for _, text, *_ in shortages]
    has_history = any(application.history != "off" for application in config.application)
    if has_history and not config.history.hosts:
        advice.append(f"history.hosts: it is empty, so {assessment.DEFAULT_HOSTS}")
    return advice


def _taken_ports(loaded: Loaded) -> Iterator[str]:
    config = loaded.config
    port = config.web.tcp_port
    status = gateway.read_status(config.web)
    is_ours = status and status["entry"].get("tcpPort") == port
    if config.web.tcp and port and not is_ours and has_tcp_listener(port):
        remedy = "choose another, or have that web server forward /srp/ to http.listen"
        yield f"web.tcp_port: TCP port {port} is taken; {remedy}"
    if config.http.listen and not loaded.is_http_optional:
        port = parse.endpoint(config.http.listen)[1] or 0
        http = service.read_status(config.http)
        if not (http and http["url"].endswith(f":{port}")) and has_tcp_listener(port):
            yield f"http.listen: TCP port {port} is taken; `ss -tlpn` names the process"


def _foreign_addresses(config: Config) -> Iterator[str]:
    bound = {listen.address: "listen.address" for listen in config.listen}
    bound |= {at.address6: "listen.address6" for at in config.listen if ":" in at.address6}
    if config.http.listen:
        bound.setdefault(parse.endpoint(config.http.listen)[0], "http.listen")
    return _absent_addresses(bound)


def _absent_addresses(bound: dict[str, str]) -> Iterator[str]:
    """`bound` has the key that names each address."""
    for address, key in bound.items():
        try:
            with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as sock:
                sock.bind((address, 0))
        except OSError as error:
            # Without a network, as during an image build, even loopback is down.
            if error.errno == errno.EADDRNOTAVAIL and not address.startswith("127."):
                remedy = "use one that `ip address` lists; a public NAT address goes in advertise"
                yield f"{key}: no interface of this machine has the address {address}; {remedy}"


def _unusable_state(config: Config) -> Iterator[str]:
    try:
        if os.path.exists(config.state_dir):
            state_dir.prepare(config.state_dir)
        for listen in config.listen:
            if os.access(identity.path_of(config.state_dir, listen.name), os.R_OK):
                identity.load_or_make(config.state_dir, listen.name)
        blocks.merge(effective_access(config), _saved_blocks(config.state_dir), bool(config.issuer))
    except OperatorError as error:
        yield str(error)


def _excess_reservations(config: Config) -> Iterator[str]:
    if excess := archive_settings.find_excess(config):
        yield f"application.cache_bytes: {excess}"


def _saved_blocks(directory: str) -> list[str]:
    """Unlike the node, this leaves a damaged file in place."""
    try:
        return [*read_data(os.path.join(directory, "blocks.json"), "blocks").keys()]
    except (OSError, ValueError, AttributeError):
        return []


def _missing_nats_files(config: Config) -> Iterator[str]:
    for key, path in server_files.nats_files(config).items():
        with contextlib.suppress(PermissionError):  # only this user cannot see it
            if not Path(path).is_file():
                yield f"{key}: there is no file {path}; create it, or correct the key"

"""The commands run, web, http and check. They need no running node."""

import argparse
import contextlib
import dataclasses
import gc
import json
import os
import sys
from collections.abc import Iterator

from srpnode.config import load as configuration
from srpnode.config.installation import explain_missing_file
from srpnode.config.locations import SUPERVISED, find_demo_file
from srpnode.config.schema import DEFAULT_FILE, Config
from srpnode.daemon.state import accepted
from srpnode.errors import OperatorError
from srpnode.process import tcp_ports
from srpnode.terminal import printable


@contextlib.contextmanager
def _importing() -> Iterator[None]:
    """The modules stay, so no garbage collection needs to visit them, now or later."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def run(options: argparse.Namespace) -> int:
    """Runs the node until a signal."""
    if options.demo:
        if options.config:
            raise OperatorError("--demo has its own configuration: use --web with your file")
        options.config = find_demo_file()
        options.web = True
    if options.web:
        os.environ[SUPERVISED] = str(os.getpid())
    loaded = configuration.load(options.config)
    with _importing():
        from srpnode.daemon import main_loop
    if not options.web:
        return main_loop.run(loaded, options.config)
    from srpnode.cli import supervisor

    loaded = _avoid_taken_http_port(loaded, options.config)
    return main_loop.run(loaded, options.config, supervisor.running(loaded.config, options.config))


def _avoid_taken_http_port(loaded: configuration.Loaded, path: str | None) -> configuration.Loaded:
    """Turns the HTTP service off if nobody asked for it and another program has its port."""
    from srpnode.process import service

    http = loaded.config.http
    # The service of a node that was just killed may still have the port.
    if not (loaded.is_http_optional and http.listen) or service.read_status(http):
        return loaded
    with contextlib.suppress(OperatorError):
        tcp_ports.listen(http.listen, "http.listen").close()
        return loaded
    configuration.override(['http.listen=""'])
    warnings = (*loaded.warnings, configuration.HTTP_IS_OFF)
    return dataclasses.replace(configuration.load(path), warnings=warnings)


def web(options: argparse.Namespace) -> int:
    """Runs the gateway for browsers until a signal."""
    from srpnode.cli import supervisor

    supervisor.end_with_parent()
    loaded = configuration.load(options.config)
    try:
        with _importing():
            from srpnode.gateway import service
    except ImportError as error:
        if "libusrsctp" in str(error):
            remedy = "apt install libusrsctp2, or your system's package of usrsctp"
            raise OperatorError(f"the gateway for browsers needs libusrsctp: {remedy}") from error
        remedy = "install the Debian package srpnode-web, or build with SRPNODE_WEB=1"
        raise OperatorError(f"the gateway for browsers is not installed: {remedy}") from error
    _sync(loaded)
    return service.run(loaded)


def http(options: argparse.Namespace) -> int:
    """Runs the HTTP service until a signal."""
    from srpnode.cli import supervisor

    supervisor.end_with_parent()
    loaded = configuration.load(options.config)
    try:
        with _importing():
            from srpnode.service import process
    except ImportError as error:
        if isinstance(error, ModuleNotFoundError) and not str(error.name).startswith("srpnode"):
            raise  # main() names the missing package
        remedy = "install the Debian package srpnode-web"
        raise OperatorError(f"the HTTP service is not installed ({error}): {remedy}") from error
    from srpnode.daemon.state.server_files import nats_files

    _sync(loaded, *nats_files(loaded.config).values())
    return process.run(loaded.config, options.config)


def _sync(loaded: configuration.Loaded, *secret_files: str) -> None:
    """A part may restart without the node, and has secrets that the node cannot read."""
    for text in accepted.sync(loaded, secret_files):
        print(printable(f"warning: {text}"), file=sys.stderr)


def check(options: argparse.Namespace) -> int:
    """Validates the configuration, and with --print shows its effective values."""
    from srpnode.cli import key_check
    from srpnode.daemon.health import preflight

    try:
        loaded = configuration.load(options.config)
        problems = [*loaded.doubts, *preflight.find_problems(loaded)]
        advice = preflight.find_outages(loaded.config) + preflight.find_advice(loaded.config)
        moved = key_check.find_warnings(loaded)
        warnings = (*loaded.warnings, *moved, *preflight.find_warnings(loaded), *advice)
        loaded = configuration.Loaded(loaded.config, loaded.files, warnings)
    except OperatorError as error:
        loaded, problems = configuration.Loaded(Config(), ()), str(error).split("\n")
    for line in (*problems, *(f"warning: {text}" for text in loaded.warnings)):
        print(printable(line), file=sys.stderr)
    result: dict[str, object] = {"ok": not problems, "files": loaded.files, "problems": problems}
    origin = ", ".join(loaded.files) or f"no {DEFAULT_FILE}, the embedded defaults apply"
    text = printable(origin if explain_missing_file(options.config) else f"fine: {origin}")
    if options.print and not problems:
        from srpnode.config import write

        result["configuration"] = settings = write.settings(loaded.config)
        text = write.text(settings)
    if options.json:
        print(json.dumps({**result, "warnings": loaded.warnings}, indent=2))
    elif not problems:
        print(text)
    return 1 if problems else 0

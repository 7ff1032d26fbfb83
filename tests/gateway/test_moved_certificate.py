"""A change of web.state_dir gives the gateway no new certificate without a warning."""

import sys
from contextlib import closing

import pytest

from srpnode.cli.main import main
from srpnode.config import locations, schema
from srpnode.process import gateway
from tests.support.base.ports import free_port
from tests.support.base.waiting import eventually
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

AS_PACKAGED = """
import sys
from srpnode.config import schema
schema.DEFAULT_FILE, schema.DEFAULT_WEB_STATE_DIR = sys.argv[1:]
from srpnode.cli.main import main
main(["web"])
"""


@pytest.fixture
def stderr_of(capsys, monkeypatch):
    monkeypatch.setattr(locations, "TEMPORARY", ())

    def run(node, command):
        capsys.readouterr()
        assert main([command, "-c", str(node.file)]) == 0
        return capsys.readouterr().err

    return run


@pytest.fixture
def site(monkeypatch, tmp_path):
    """Its gateway has stopped, and has left a certificate in the default directory."""
    with closing(Site()) as site:
        site.gateway.start()
        site.gateway.end()
        site.old = site.gateway.directory
        monkeypatch.setattr(schema, "DEFAULT_WEB_STATE_DIR", str(site.old))
        site.configure(web={"state_dir": str(tmp_path)})
        yield site


def test_check_and_reload_name_the_directory_of_the_running_gateway(stderr_of, tmp_path):
    with Site() as site:
        site.configure(web={"state_dir": str(tmp_path)})

        checked, reloaded = stderr_of(site.node, "check"), stderr_of(site.node, "reload")

        assert f"web.state_dir: {tmp_path} lacks gateway.pem" in checked
        assert f"move that file from {site.gateway.directory}," in checked
        assert f"move that file from {site.gateway.directory}," in reloaded
        (site.gateway.directory / "gateway.pem").rename(tmp_path / "gateway.pem")
        assert "gateway.pem" not in stderr_of(site.node, "check")


def test_check_and_the_start_name_the_default_directory(site, stderr_of, monkeypatch):
    monkeypatch.setattr(schema, "DEFAULT_FILE", str(site.node.file))
    site.gateway.command = lambda *_: [sys.executable, "-c", AS_PACKAGED, site.node.file, site.old]
    assert f"move that file from {site.old}," in stderr_of(site.node, "check")

    site.gateway.start()

    assert f"move that file from {site.old}, replacing any new one" in "".join(site.gateway.lines)


def test_a_second_instance_gets_no_warning(site, stderr_of):
    assert "gateway.pem" not in stderr_of(site.node, "check")


def test_check_knows_where_run_web_keeps_the_certificate(make_node, stderr_of, tmp_path):
    node = make_node()
    lines = ["[http]", 'listen = ""', "[web]", f"port = {free_port()}"]
    node.write(*lines)
    node.start(web=True)
    web = schema.Web(status_file=str(node.directory / "state/web.json"))
    eventually(lambda: gateway.read_status(web), "the gateway")
    assert "gateway.pem" not in stderr_of(node, "check")

    node.write(*lines, f'state_dir = "{tmp_path}"')

    assert f"move that file from {node.directory}/state/web," in stderr_of(node, "check")

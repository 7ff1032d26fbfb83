"""Starts a server, and talkers of both clients, in a scene."""

import json

from tests.support.base.waiting import eventually_async
from tests.support.lab.introducers import SRPNODE
from tests.support.lab.programs import Program, Speaker
from tests.support.lab.scene import Talker
from tools.node import node, web_dir


async def start_server(scene, has_gateway=False):
    files = f'state_dir = "{scene.folder}/web"\nstatus_file = "{scene.folder}/web.json"'
    server = await scene.server(settings=f"[web]\n{files}")
    scene.name(server)
    if has_gateway:
        await scene.start(Program, server.hosts[0], [SRPNODE, "web", "-c", server.config])
        await eventually_async((scene.folder / "web.json").exists, "the gateway")


async def start_talker(scene, client, host, **options):
    if client == "python":
        return await scene.talker(host, **options)
    script = __file__.replace("talking.py", "talker.mjs")
    argv = [
        node(),
        script,
        web_dir() / "src/node.js",
        json.dumps({"peers": "node.test", **options}),
    ]
    return Talker(await scene.start(Speaker, host, argv))


def last_path(talker):
    paths = [report["value"] for report in talker.reports if report["event"] == "path"]
    return paths[-1] if paths else None

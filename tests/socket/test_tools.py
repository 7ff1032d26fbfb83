"""The module in an application's build: TypeScript, bundlers and the npm package."""

import json
import re
import shutil
import subprocess

import pytest

from srpnode import __version__
from tests.support.base.needs import ROOT
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.socket_runtime import FIRST_PROGRAM, fill_in_sample
from tests.support.wire.reference import VERSIONS
from tools.node import node, reference_dir, web_dir
from tools.socket_module import IMPORT, MODULE, SOURCE, list_folders, list_parts, make_files

TYPES = MODULE.with_suffix(".d.ts")
VITE = ROOT / "build/socket/node_modules/vite/bin/vite.js"
SAMPLE = fill_in_sample("relay.example.org", FIRST_PROGRAM)
# Each expected error shows that the compiler knows the types.
PROGRAM = """
import { connect, setToken, watchMembers } from 'MODULE'
import type { Member, Peer } from 'MODULE'

export async function start(options: object, sharedKey: Uint8Array): Promise<Member | undefined> {
  const servers = ['relay.example.org', { address: '192.0.2.1', port: 3511 }] as const
  const peer: Peer = await connect(options, servers, { token: async () => 'text' })
  peer.on('#error', error => console.log(error.code))
  setToken(peer, null)
  const room = await peer.subcluster({ sharedKey })
  await room.emit('said', peer.peerId)
  // @ts-expect-error
  setToken(peer, 7)
  // @ts-expect-error
  await connect(options)
  return watchMembers(room).get('id')
}
"""


def run(folder, *command):
    done = subprocess.run(
        [node(), *command], cwd=folder, capture_output=True, text=True, timeout=DEADLINE_S
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def check_types(folder, version, module, **options):
    (folder / "main.ts").write_text(PROGRAM.replace("MODULE", module))
    options |= {"strict": True, "noEmit": True, "noUnusedLocals": True, "skipLibCheck": True}
    options |= {"module": "esnext", "moduleResolution": "bundler", "target": "es2022"}
    files = ["main.ts", f"{reference_dir()}/node_modules/socket-{version}/index.d.ts"]
    (folder / "tsconfig.json").write_text(json.dumps({"compilerOptions": options, "files": files}))
    run(folder, web_dir() / "node_modules/.bin/tsc")


def test_the_files_to_copy_are_current():
    stale = [path.name for path, text in make_files().items() if path.read_text() != text]

    assert not stale, "run make generated"


@pytest.mark.full
@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize(
    ("files", "options"),
    [
        ([MODULE], {"allowJs": True, "checkJs": True}),
        ([MODULE], {"allowJs": True}),
        ([MODULE, TYPES], {}),
    ],
    ids=["checkJs", "allowJs", "declarations"],
)
def test_strict_typescript_accepts_a_program(tmp_path, version, files, options):
    for file in files:
        shutil.copy(file, tmp_path)

    check_types(tmp_path, version, "./socket-relay.js", **options)


@pytest.mark.full
def test_the_npm_package_has_the_module_and_its_types(tmp_path):
    package = tmp_path / "node_modules/srpnode"
    package.mkdir(parents=True)
    unpack = "tar", "--extract", "--strip-components=1", "--file", web_dir() / "dist/srpnode.tgz"
    subprocess.run(unpack, cwd=package, check=True)
    program = "console.log(...Object.keys(await import('srpnode/socket')))"
    options = f"--import={reference_dir()}/register.mjs", "--input-type=module"

    names = run(tmp_path, *options, "--eval", program)

    assert names == "caughtUp connect download sent setToken unsent watchMembers\n"
    check_types(tmp_path, VERSIONS[0], "srpnode/socket")


def write_application(folder):
    shutil.copy(MODULE, folder)
    (folder / "index.js").write_text(SAMPLE)


@pytest.mark.full
def test_the_first_program_builds_without_a_top_level_await_and_keeps_the_version(tmp_path):
    write_application(tmp_path)
    options = "--bundle", "--minify", "--format=esm", "--external:socket:*", "--target=es2020"

    bundle = run(tmp_path, web_dir() / "node_modules/.bin/esbuild", "index.js", *options)

    assert f"From srpnode {__version__}" in bundle


@pytest.mark.long
@pytest.mark.skipif(not VITE.exists(), reason="no Vite 6: make platforms")
def test_vite_6_builds_the_first_program(tmp_path):
    write_application(tmp_path)
    (tmp_path / "index.html").write_text('<script type="module" src="/index.js"></script>')
    config = "export default { build: { rollupOptions: { external: [/^socket:/] } } }"
    (tmp_path / "vite.config.mjs").write_text(config)

    run(tmp_path, VITE, "build")

    (bundle,) = tmp_path.glob("dist/assets/*.js")
    assert f"From srpnode {__version__}" in bundle.read_text()


@pytest.mark.full
@pytest.mark.parametrize("name", ["Entry", "Core"])
def test_the_type_check_of_the_source_finds_a_wrong_member(tmp_path, name):
    """The check fails if the expected error is missing, as it is for the type `any`."""
    wrong = f"/** @param {{{name}}} part */\nexport function use(part) {{\n"
    (tmp_path / "wrong.js").write_text(wrong + "  // @ts-expect-error\n  part.pingg()\n}\n")
    options = {"noEmit": True, "emitDeclarationOnly": False, "rootDir": "/"}
    config = {"extends": f"{SOURCE}/tsconfig.json", "include": [str(SOURCE), "wrong.js"]}
    (tmp_path / "tsconfig.json").write_text(json.dumps(config | {"compilerOptions": options}))

    run(tmp_path, web_dir() / "node_modules/.bin/tsc")


def test_only_the_wiring_wraps_methods_and_its_head_lists_each():
    head, _, code = (SOURCE / "wiring.js").read_text().partition("\n\n")
    listed = re.findall(r"\w+", " ".join(line[:26] for line in head.splitlines()))
    wrapped = re.findall(r"wrap\([\w.]+, '(\w+)'", code)
    others = [part for part in list_parts() if part.name != "wiring.js"]

    assert len(wrapped) == len(set(wrapped)) > 0
    assert set(wrapped) <= set(listed)
    assert not [part.name for part in others if re.search(r"wrap\(core|'#data'", part.read_text())]


def test_every_file_is_in_the_map_of_a_listed_folder():
    maps = {folder: (folder / "README.md").read_text() for folder in [*list_folders(), SOURCE]}

    unlisted = [part for part in SOURCE.rglob("*.js") if f"`{part.name}`" not in maps[part.parent]]

    assert unlisted == []


def test_a_folder_imports_only_from_earlier_ones():
    order = [*list_folders(), SOURCE]
    imports = [
        (part, (part.parent / origin).resolve())
        for part in list_parts()
        for _, origin in IMPORT.findall(part.read_text())
        if origin.startswith(".")
    ]

    assert [(a, b) for a, b in imports if order.index(b.parent) > order.index(a.parent)] == []

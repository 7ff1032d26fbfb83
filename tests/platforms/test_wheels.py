"""The Linux wheels on systems without a compiler, GnuTLS, usrsctp or network: make test-wheels"""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.base import needs

pytestmark = [pytest.mark.long, needs.root("namespaces")]

HERE = Path(__file__).parent
BUILD = HERE.parents[1] / "build"
TIMEOUT_S = 570


def run_isolated(script, folder, **variables):
    command = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-ec"]
    environment = {"PATH": f"{os.defpath}:/usr/sbin", "HERE": HERE, "BUILD": BUILD, **variables}
    script = f"ip link set lo up\n{script}"
    subprocess.run([*command, script], cwd=folder, env=environment, timeout=TIMEOUT_S, check=True)


def test_the_first_programs_talk_with_only_python_pip_and_nodejs(tmp_path):
    """Debian's Node.js is too old, so it comes from conda-forge."""
    root = BUILD / "minimal/native"
    assert [*root.glob("usr/lib/*/libgnutls*"), *root.glob("usr/bin/gcc*")] == []
    script = """
        mount --rbind /dev "$ROOT/dev"
        mount -t proc proc "$ROOT/proc"
        mount -t tmpfs tmpfs "$ROOT/tmp"
        cp -r "$BUILD/wheelhouse" "$HERE"/*_job.* "$ROOT/tmp"
        mkdir "$ROOT/tmp/newest"
        mount --bind "$BUILD/newest" "$ROOT/tmp/newest"
        PATH="$PATH:/tmp/newest/bin" chroot "$ROOT" sh -ec '
            # The packages are only unpacked, so nothing has written this file for pip.
            cat /usr/share/ca-certificates/*/* >/etc/ssl/certs/ca-certificates.crt
            cd /tmp
            python3 -m venv --without-pip env
            pip --python env install --no-index --no-compile --find-links wheelhouse srpnode
            mkdir project
            cd project
            ../env/bin/python ../wheel_job.py nodejs'
    """

    run_isolated(script, tmp_path, ROOT=root, HOME="/tmp")


def test_the_newest_python_and_nodejs_deprecate_nothing_that_we_use(tmp_path, capfd):
    """It looks for printed warnings, because the server would survive one that is raised."""
    script = 'PATH="$BUILD/newest/bin:$PATH" python "$HERE/wheel_job.py" nodejs'

    run_isolated(script, tmp_path, HOME=tmp_path, PYTHONWARNINGS="default")

    errors = capfd.readouterr().err
    assert re.findall(r"site-packages/srpnode/\S+ \w*DeprecationWarning.*", errors) == []
    assert "Traceback" not in errors


def test_the_arm64_wheel_does_the_main_job_under_emulation(tmp_path):
    """The wrapper becomes sys.executable, so the server's children are emulated too."""
    root = BUILD / "minimal/arm64"
    wrapper = tmp_path / "python"
    emulator = f'qemu-aarch64-static -cpu cortex-a72 -L "{root}" -0 "$0"'
    wrapper.write_text(f'#!/bin/sh\nexec {emulator} "{root}/usr/bin/python3" "$@"\n')
    wrapper.chmod(0o755)
    paths = {"PYTHONHOME": root / "usr", "PYTHONPATH": BUILD / "minimal/arm64-packages"}

    run_isolated('"$PWD/python" "$HERE/wheel_job.py"', tmp_path, **paths)

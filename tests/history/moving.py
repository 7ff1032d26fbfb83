"""Moves a state directory, as an operator would."""

import shutil
import subprocess


def move_and_link(directory, target, move):
    move(directory, target)
    directory.symlink_to(target)


def move_to_another_disk(source, target):
    """As `mv` does it. A process of its own leaves this one's locks on the files alone."""
    subprocess.run(["cp", "-a", source, target], check=True)
    shutil.rmtree(source)

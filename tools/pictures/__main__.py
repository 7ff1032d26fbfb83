"""Makes the pictures of the manual: make pictures

Three pictures show long measurements. Their figures are read from docs/pictures/*.json;
make pictures ARGS=--measure measures them anew.
"""

import argparse
import subprocess

from tests.support.servers.command import EXECUTABLE
from tools.pictures import FOLDER, figures, meeting, mesh, speeds, terminal
from tools.pictures.town import town

FRAMES = 40  # of `srpnode top`, one a second
SIMULATION = ("sim", "draft", "--seeds", "4", "--set", "duration_s=300")


def draw_commands() -> None:
    """What the commands and the web page show of a busy node."""
    with town() as (node, inside, other):
        config = ("-c", str(node.file))
        frames = terminal.capture("top", "-n", str(FRAMES), *config)
        last = frames[frames.rindex("\x1b[1msrpnode ") :]
        terminal.draw(FOLDER / "top.svg", "srpnode top", last)
        words = ("doctor", "--via", other)
        findings = terminal.capture(*words, *config, through=inside.enter([]))
        terminal.draw(FOLDER / "doctor.svg", f"srpnode {' '.join(words)}", findings)
        terminal.photograph(FOLDER / "page.png", "http://127.0.0.1:9511/", inside.enter([]))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.pictures", description=__doc__)
    parser.add_argument("--measure", action="store_true", help="measure everything anew")
    measure_all = parser.parse_args().measure
    for name in figures.COMMANDS:
        if measure_all or not (FOLDER / f"{name}.json").exists():
            figures.measure(name)
    if measure_all or not mesh.FILE.exists():
        mesh.keep(mesh.simulate())
    mesh.draw()
    draw_commands()
    meeting.draw(FOLDER / "meeting.svg", meeting.read_steps(meeting.meet()))
    figures.draw_meetings()
    speeds.draw(figures.load("speed"))
    speeds.write_table(figures.load("speed"))
    subprocess.run([EXECUTABLE, *SIMULATION, "--svg", FOLDER / "reach.svg"], check=True)


main()

"""The pictures of the manual, made from real runs: python -m tools.pictures"""

from pathlib import Path

FOLDER = Path(__file__).parents[2] / "docs/pictures"

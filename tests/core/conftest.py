"""Chooses the mode of each `World` of a test. Without these fixtures, rooms are separate."""

import pytest

from tests.support.core.world import SMALL


@pytest.fixture
def strangers(monkeypatch):
    """The draft's network, in which peers of different rooms meet and carry packets."""
    monkeypatch.setitem(SMALL, "separate_rooms", False)


@pytest.fixture(params=[True, False], ids=["separate", "strangers"])
def both_modes(request, monkeypatch):
    """For rules that keep packets from outsiders, which separate rooms alone would satisfy."""
    monkeypatch.setitem(SMALL, "separate_rooms", request.param)

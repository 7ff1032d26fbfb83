"""`stage` runs a test on each engine."""

import pytest

from tests.support.servers.cluster import Cluster
from tests.support.servers.stage import Stage

ON_NATS = [pytest.mark.xdist_group("nats"), pytest.mark.full]


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running:
        yield running


@pytest.fixture
def sqlite(tmp_path):
    return Stage(tmp_path / "sqlite")


@pytest.fixture
def jetstream(tmp_path, cluster):
    """Tests share the application's streams, and each has a room of its own."""
    return Stage(tmp_path / "nats", engine=cluster.url)


@pytest.fixture(params=["sqlite", pytest.param("jetstream", marks=ON_NATS)])
def stage(request):
    return request.getfixturevalue(request.param)

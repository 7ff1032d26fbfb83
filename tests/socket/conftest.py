import pytest

from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS


@pytest.fixture(scope="package", params=VERSIONS)
def model(request):
    """All files share one process, so that it optimises the module only once."""
    with Model(request.param, "--single-threaded") as model:
        yield model

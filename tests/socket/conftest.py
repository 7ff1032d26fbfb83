import pytest

from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS

# Each member has its own instance of the module, and most runs end before optimising it pays off.
NODE_OPTIONS = "--no-turbofan", "--single-threaded"


@pytest.fixture(scope="module", params=VERSIONS)
def model(request):
    with Model(request.param, *NODE_OPTIONS) as model:
        yield model

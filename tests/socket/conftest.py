import pytest

from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS


@pytest.fixture(scope="module", params=VERSIONS)
def model(request):
    with Model(request.param) as model:
        yield model

import pytest

from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS


@pytest.fixture(scope="package", params=VERSIONS)
def model(request):
    return Model(request.param)

"""A purge saves the packets that it removes, so that the node refuses them after a restart too."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from srpnode.config.schema import Application, Config
from srpnode.core import codec
from srpnode.daemon.node.purges import Purges
from srpnode.daemon.state.cache_records import CacheRecord

PADDED = b"TEST".ljust(32, b"\0")


@pytest.mark.parametrize("cluster", [b"TEST", PADDED], ids=len)
def test_a_purge_saves_each_spelling_of_a_cluster_id_for_the_whole_retention(cluster):
    own, foreign = (
        CacheRecord(1000, codec.encode(codec.PUBLISH, cluster_id=each, message=b"news"))
        for each in (cluster, b"TESTS")
    )
    worker, handover = Mock(), Mock()
    worker.each_cached.return_value = [own, foreign]
    config = Config(application=[Application("t", cluster_id=PADDED.hex(), cache_retention="1d")])
    purges = Purges(SimpleNamespace(config=config, workers=[worker], handover=handover), Mock())

    purges.purge({"cluster": PADDED.hex(), "room": "", "age_s": 0, "bytes": 0})

    _, records, end_s = handover.keep_purged.call_args.args
    assert list(records) == [own]
    assert end_s(own) == 1000 + 86_400

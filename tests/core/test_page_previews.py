"""A reader can list the small events behind a large one."""

from tests.core.walker import OMITS_BULK, Walker, tags
from tests.support.core.applications import Host
from tests.support.core.world import SUB


def test_a_page_omits_the_later_fragments_of_a_large_event_only_on_request():
    host = Host()
    first = host.publish("cluster", 1, size=100, subcluster_id=SUB, index=64)
    bulk = host.publish("cluster", 100, size=100, subcluster_id=SUB, index=65)
    line = host.publish("cluster", 1, size=100, subcluster_id=SUB)
    walker = Walker(host)

    listing = walker.request(flags=OMITS_BULK)

    assert (listing.tags, listing.has_more) == (tags(first + line), False)
    assert walker.walk() == tags(first + bulk + line)
